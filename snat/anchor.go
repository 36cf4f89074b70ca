package snat

import (
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/tunnel"
	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// atAnchors returns copies of the callbacks (inbound ports of the VIPs) and of the destinations that are short of source ports
// (crowded), with each VIP replaced by its anchor, if it has one. An anchor is this host's private address that a cloud maps to
// the VIP, so the kernel sees only the anchor.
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

// dhcpRules returns the rule that lets DHCP replies to an anchor reach the host, so that it can renew the DHCP lease. All
// other packets to an anchor are treated as packets to the VIP.
func dhcpRules(vips []tunnel.PolicyRoute) []nf.Rule {
	if !slices.ContainsFunc(vips, func(w tunnel.PolicyRoute) bool { return w.Anchor.Is4() }) {
		return nil
	}
	return []nf.Rule{{
		Match: nf.Match{
			DstSet: vipSet, Protocol: nf.Protocols{"udp"},
			SrcPorts: nf.Ports{First: dhcpServer, Last: dhcpServer}, DstPort: dhcpClient,
		},
		Action: nf.Return{}, Why: "the host's DHCP client renews the anchor",
	}}
}

// dhcpClientRules is like dhcpRules, for the client's requests. It may not run as root, but its port needs a privilege too.
func dhcpClientRules(vips []tunnel.PolicyRoute) []nf.Rule {
	rules := dhcpRules(vips)
	for i := range rules {
		rules[i].Match = nf.Match{
			Protocol: nf.Protocols{"udp"}, SrcPorts: nf.Ports{First: dhcpClient, Last: dhcpClient}, DstPort: dhcpServer,
		}
	}
	return rules
}
