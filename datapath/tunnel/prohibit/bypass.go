package prohibit

import (
	"errors"
	"fmt"
	"net"
	"net/netip"

	"github.com/vishvananda/netlink"

	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/internal/netlink/listwatch"
	"github.com/sallyport/sallyport/internal/uplink"
)

// Bypassing plans ip rules and kernel routes that block the packets from the sources to the destinations which Cilium forwards
// in BPF, past netfilter. It makes their route lookups fail. The packets that Cilium hands to netfilter have a fwmark and are
// not affected, nor are the host's own and those of a gateway.
func Bypassing(cfg tunnel.Config, v6 bool, sources, destinations []netip.Prefix) (tunnel.Plan, error) {
	p := tunnel.OneTable(v6, cfg.BypassTable())
	if len(sources) == 0 || len(destinations) == 0 {
		return p, nil
	}
	family := netlink.FAMILY_V4
	nobody := netip.IPv4Unspecified()
	if v6 {
		family = netlink.FAMILY_V6
		nobody = netip.IPv6Unspecified()
	}
	addrs, err := listwatch.RetryDump(func() ([]netlink.Addr, error) { return netlink.AddrList(nil, family) })
	links, linksErr := listwatch.RetryDump(netlink.LinkList)
	if err := errors.Join(err, linksErr); err != nil {
		return p, fmt.Errorf("list the host's devices: %w", err)
	}
	// Three rule priorities: the exempt packets jump to after, past the rules that look up the blocking table.
	exempt, blocked, after := cfg.UnmarkedPriority()+1, cfg.UnmarkedPriority()+2, cfg.UnmarkedPriority()+3
	// The kernel ignores a rule that skips to a priority without a rule. No packet matches this one.
	addRule(&p, tunnel.Rule{Priority: after, Src: netip.PrefixFrom(nobody, nobody.BitLen()), InDevice: cfg.Device})
	addRule(&p, tunnel.Rule{Priority: exempt, Goto: after, InDevice: cfg.Device})
	addRule(&p, tunnel.Rule{Priority: exempt, Goto: after, InDevice: tunnel.CiliumHost}) // the rp_filter of packets to pods
	uplinks := map[int]bool{}
	for _, a := range addrs { // the sources may be the pods' CIDRs of the whole cluster, and may cover its nodes
		if own, _ := netip.AddrFromSlice(a.IP); own.Unmap().IsGlobalUnicast() {
			addRule(&p, tunnel.Rule{Priority: exempt, Goto: after, Src: netip.PrefixFrom(own.Unmap(), own.Unmap().BitLen())})
			uplinks[a.LinkIndex] = true
		}
	}
	for _, hop := range uplink.Hops(uplink.DefaultRouteProbe(v6), 0) {
		uplinks[hop.Index] = true
	}
	for _, from := range sources {
		addRule(&p, tunnel.Rule{Priority: blocked, Src: from, Mask: ^uint32(0)}) // only the fwmark 0
	}
	drops := []tunnel.Route{{Type: tunnel.Prohibit}}
	for _, l := range links {
		switch at := l.Attrs(); {
		case v6 || at.Flags&net.FlagUp == 0:
		case at.Name == cfg.Device:
			// The tunnel drops a packet that names no tunnel end. A prohibit route would fail the rp_filter of replies.
			drops[0] = tunnel.Route{Type: tunnel.Unicast, Device: at.Name}
		case uplinks[at.Index] && at.Flags&net.FlagLoopback == 0 && at.Name != tunnel.CiliumHost:
			// On a node with one NIC, Cilium names that device and leaves the lookup to bpf_redirect_neigh. If such a lookup
			// finds no route by the device, IPv4 takes the destination for a neighbour. The helper drops this type of route.
			drops = append(drops, tunnel.Route{Type: tunnel.Multicast, Device: at.Name, Metric: at.Index})
		}
	}
	addRoutes(&p, destinations, drops...)
	return p, nil
}
