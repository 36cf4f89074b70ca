package prohibit

import (
	"errors"
	"fmt"
	"net"
	"net/netip"

	"github.com/vishvananda/netlink"

	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/internal/netlink/listwatch"
	"github.com/sallyport/sallyport/internal/uplink"
)

// CiliumBypassPlan keeps pods from bypassing the VIP where Cilium forwards their packets in BPF, past netfilter. It returns ip
// rules and kernel routes that make the route lookups from the sources to the destinations fail. The packets that Cilium hands
// to netfilter have a fwmark and are not affected. Neither are the host's own packets, nor those of a gateway.
// All this also holds for Calico's eBPF data plane.
func CiliumBypassPlan(cfg tunnel.Config, family inet.Family, sources, destinations []netip.Prefix) (tunnel.Plan, error) {
	p := tunnel.OneTable(family, cfg.BypassTable())
	if len(sources) == 0 || len(destinations) == 0 {
		return p, nil
	}
	unspecified := netip.IPv4Unspecified()
	if family == inet.IPv6 {
		unspecified = netip.IPv6Unspecified()
	}
	addrs, err := listwatch.RetryDump(func() ([]netlink.Addr, error) { return netlink.AddrList(nil, int(family.AF())) })
	links, linksErr := listwatch.RetryDump(netlink.LinkList)
	if err := errors.Join(err, linksErr); err != nil {
		return p, fmt.Errorf("list the host's devices: %w", err)
	}
	// The ip rules have three priorities. Those at exemptPriority jump to resumePriority, and so skip those at blockPriority,
	// which look up cfg.BypassTable(), the routing table with the blocking routes.
	exemptPriority, blockPriority, resumePriority := cfg.UnmarkedPriority()+1, cfg.UnmarkedPriority()+2, cfg.UnmarkedPriority()+3
	// The kernel ignores a rule that jumps to a priority without a rule. So this placeholder, which no packet matches, occupies
	// resumePriority.
	addRule(&p, tunnel.Rule{
		Priority: resumePriority, Src: netip.PrefixFrom(unspecified, unspecified.BitLen()), InDevice: cfg.Device,
	})
	// Exempt the packets from the tunnel device, which a gateway on this host must forward.
	addRule(&p, tunnel.Rule{Priority: exemptPriority, Goto: resumePriority, InDevice: cfg.Device})
	// For a packet to a pod, rp_filter looks up the reverse direction, as if it came from Cilium's device. That must not be blocked.
	addRule(&p, tunnel.Rule{Priority: exemptPriority, Goto: resumePriority, InDevice: tunnel.CiliumHost})
	uplinks := map[int]bool{}
	// Exempt the host's own addresses. The sources may be the pods' CIDRs of the whole cluster, and may cover its nodes.
	for _, a := range addrs {
		if own, _ := netip.AddrFromSlice(a.IP); own.Unmap().IsGlobalUnicast() {
			addRule(&p, tunnel.Rule{
				Priority: exemptPriority, Goto: resumePriority, Src: netip.PrefixFrom(own.Unmap(), own.Unmap().BitLen()),
			})
			uplinks[a.LinkIndex] = true
		}
	}
	for _, hop := range uplink.Hops(uplink.DefaultRouteProbe(family), 0) {
		uplinks[hop.Index] = true
	}
	for _, from := range sources {
		addRule(&p, tunnel.Rule{Priority: blockPriority, Src: from, Mask: ^uint32(0)}) // matches only packets whose whole fwmark is 0
	}
	// Each destination gets these routes. IPv6 needs only the prohibit route.
	blockingRoutes := []tunnel.Route{{Type: tunnel.Prohibit}}
	for _, l := range links {
		switch attrs := l.Attrs(); {
		case family == inet.IPv6 || attrs.Flags&net.FlagUp == 0:
		case attrs.Name == cfg.Device:
			// A prohibit route would make rp_filter drop the replies that arrive through the tunnel. A route into the tunnel
			// device blocks as well, because the device drops a packet whose route names no remote end.
			blockingRoutes[0] = tunnel.Route{Type: tunnel.Unicast, Device: attrs.Name}
		case uplinks[attrs.Index] && attrs.Flags&net.FlagLoopback == 0 && attrs.Name != tunnel.CiliumHost:
			// On a node with one NIC, Cilium passes that device to bpf_redirect_neigh, which does the route lookup. If a lookup
			// for a given device finds no route through it, IPv4 assumes that the destination is on-link, and sends the packet.
			// So each uplink needs a route, and bpf_redirect_neigh drops a packet whose route has the type multicast. The
			// metric only keeps the routes to one destination distinct.
			blockingRoutes = append(blockingRoutes, tunnel.Route{Type: tunnel.Multicast, Device: attrs.Name, Metric: attrs.Index})
		}
	}
	addRoutes(&p, destinations, blockingRoutes...)
	return p, nil
}
