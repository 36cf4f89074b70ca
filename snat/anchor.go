package snat

import (
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/tunnel"
	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// atAnchors returns the callbacks and the crowded destinations as this host's kernel sees them: at the anchor of each
// VIP that has one.
func atAnchors(vips []tunnel.PolicyRoute, callbacks []cluster.PlannedCallback, crowded []Crowded) ([]cluster.PlannedCallback, []Crowded) {
	anchors := map[netip.Addr]netip.Addr{}
	for _, w := range vips {
		if w.Anchor.IsValid() {
			anchors[w.VIP] = w.Anchor
		}
	}
	if len(anchors) == 0 {
		return callbacks, crowded
	}
	callbacks, crowded = slices.Clone(callbacks), slices.Clone(crowded)
	replace := func(vip *netip.Addr) {
		if anchor, has := anchors[*vip]; has {
			*vip = anchor
		}
	}
	for i := range callbacks {
		replace(&callbacks[i].VIP)
	}
	for i := range crowded {
		replace(&crowded[i].VIP)
	}
	return callbacks, crowded
}

// The ports of DHCP (RFC 2131, section 4.1).
const dhcpServer, dhcpClient = 67, 68

// leaseRules let the host renew the DHCP lease of an anchor. All other packets to an anchor are the VIP's.
func leaseRules(vips []tunnel.PolicyRoute) []nf.Rule {
	if !slices.ContainsFunc(vips, func(w tunnel.PolicyRoute) bool { return w.Anchor.Is4() }) {
		return nil
	}
	return []nf.Rule{{
		Match:  nf.Match{DstSet: vipSet, Protocol: nf.Protocols{"udp"}, SrcPorts: nf.Ports{First: dhcpServer, Last: dhcpServer}, DstPort: dhcpClient},
		Action: nf.Return{}, Why: "the host's DHCP client renews the anchor",
	}}
}
