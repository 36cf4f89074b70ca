package nexthop

import (
	"cmp"
	"maps"
	"net"
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/datapath/tunnel/vxlan"
	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/internal/uplink"
	"github.com/sallyport/sallyport/vip"
	"github.com/sallyport/sallyport/vip/layer2"
)

// This file finds the next hops that the gateway must monitor by ARP or NDP. It asks the kernel how each VIP's packets to the
// routes' destinations would be forwarded. A "path" is one next hop of one VIP.

// When a VIP is added, all its next hops get an ARP or NDP request at once, so their number is limited.
const (
	maxRouters  = 8
	maxPartners = 4 // partners on the VIP's own link, each of which is its own next hop
)

// flow is a sample of the packets that come out of the tunnel. pod is the zero Addr if the route selects no pod.
type flow struct {
	pod netip.Addr
	to  cluster.Destination
}

// finder looks up the paths of all VIPs once.
type finder struct {
	host       *layer2.Host
	plan       cluster.Plan
	vipAddrs   []netip.Addr                       // the addresses of all VIPs
	tunnel     int                                // the index of the tunnel device
	marks      map[netip.Addr]uint32              // the fwmarks of the VIPs that have their own routing table
	subnets    map[string][]netip.Prefix          // the host's addresses, by interface
	samplePods map[inet.Family]map[int]netip.Addr // by family, one pod for each index of plan.Routes

	hops       map[lookup][]uplink.Hop
	staticMACs map[int]map[netip.Addr]net.HardwareAddr // the MACs of static neighbour entries, by interface
}

// lookup is one query of the kernel's routes, like "ip route get". If from is set, it is for a packet that is forwarded from the
// tunnel. Otherwise it is for one of the host's own packets. If ifindex is not 0, only the next hops on that interface count.
type lookup struct {
	from, to netip.Addr
	ifindex  int
	mark     uint32
}

// findPaths returns the paths of the VIPs. It must run in the host's network namespace.
func findPaths(h *layer2.Host, vips []vip.VIP, plan cluster.Plan, device string) (paths []path, err error) {
	interfaces, err := h.Interfaces()
	if err != nil {
		return nil, err
	}
	rules, err := vxlan.Rules()
	if err != nil {
		return nil, err
	}
	f := &finder{
		host: h, plan: plan, vipAddrs: vip.Addrs(vips), tunnel: h.Link(device).Index,
		marks: tunnel.OutwardMarks(rules), subnets: map[string][]netip.Prefix{},
		samplePods: map[inet.Family]map[int]netip.Addr{inet.IPv4: {}, inet.IPv6: {}},
		hops:       map[lookup][]uplink.Hop{}, staticMACs: map[int]map[netip.Addr]net.HardwareAddr{},
	}
	for _, i := range interfaces {
		f.subnets[i.Name] = i.Prefixes
	}
	for _, pod := range plan.Pods {
		for _, route := range pod.Routes {
			f.samplePods[inet.FamilyOf(pod.Addr)][route] = pod.Addr
		}
	}
	for _, v := range vips {
		if v.Cloud {
			continue // the hypervisor answers for the router, whatever the state of the network
		}
		routers, partners := f.toPartners(v, h.Link(v.Outside()).Index) // Outside is the interface towards the partners
		// f.paths makes a path from each next hop. Its last argument says whether the next hops are routers. The list toPartners
		// gets the paths of both kinds: to the routers, and to the partners on the link.
		toRouters := f.paths(v, v.Addr, routers, true)
		toPartners := toRouters
		for _, p := range f.paths(v, v.Addr, partners, false) {
			p.reportOnly = len(toRouters) > 0 // with a router, a silent partner is no fault of this gateway
			toPartners = append(toPartners, p)
		}
		// Record in the paths which EgressRoutes depend on them, so that an outage can name those routes.
		paths = append(paths, attachRouteHops(f.hopsByRoute(v), toPartners)...)
		if v.Via.IsValid() { // the option via=: nodes tunnel to a second address, on another network
			paths = append(paths, f.paths(v, v.Via, f.routersToNodes(v, h.Link(v.ViaInterface).Index), true)...)
		}
	}
	return paths, nil
}

// toPartners returns the next hops of a VIP's traffic on the interface ifindex, or on any if that is 0.
// A partner on the link is its own next hop.
func (f *finder) toPartners(v vip.VIP, ifindex int) (routers, partners []uplink.Hop) {
	routed := map[uplink.Hop]bool{}
	onLink := map[uplink.Hop]bool{}
	for _, flow := range f.flows(v.Addr) {
		for _, hop := range f.hopsOf(v, flow, ifindex) {
			switch {
			case hop.Router.IsValid():
				routed[hop] = true
			case flow.to.CIDR.IsSingleIP():
				onLink[uplink.Hop{Index: hop.Index, Router: flow.to.CIDR.Addr()}] = true
			}
		}
	}
	return firstSorted(maxRouters, routed), firstSorted(maxPartners, onLink)
}

// flows returns samples of the traffic of the VIP addr:
//   - one for each destination of the VIP's EgressRoutes;
//   - one for each CIDR that may open inbound connections (callbacks), which stands for the replies to that CIDR.
//
// If there are none, it returns one flow to /0, which takes the default route.
func (f *finder) flows(addr netip.Addr) (flows []flow) {
	for i, route := range f.plan.Routes {
		if !slices.Contains(route.VIPs, addr) {
			continue
		}
		for _, d := range route.Destinations {
			if d.CIDR.Addr().Is6() == addr.Is6() {
				flows = append(flows, flow{f.samplePods[inet.FamilyOf(addr)][i], d})
			}
		}
	}
	for _, c := range f.plan.Callbacks {
		if c.VIP == addr && len(c.Pods) > 0 {
			for _, from := range c.From {
				flows = append(flows, flow{c.Pods[0].Addr(), cluster.Destination{CIDR: from}})
			}
		}
	}
	if flows == nil {
		return []flow{{to: cluster.Destination{CIDR: netip.PrefixFrom(addr, 0)}}}
	}
	return flows
}

// hopsOf returns the flow's next hops, from the first of these sources that has any:
//
//  1. The kernel's route for the flow's forwarded packets, which takes ip rules and the VIP's table into account. That lookup
//     fails if the flow has no pod, or if the reverse-path filter rejects it.
//  2. The VIP's configured router.
//  3. The route of the host's own packets.
//
// Package sourceroute chooses between the last two in the same way.
func (f *finder) hopsOf(v vip.VIP, flow flow, ifindex int) []uplink.Hop {
	to := uplink.DefaultRouteProbe(inet.FamilyOf(v.Addr)) // for /0: an address that only a default route should match
	if flow.to.CIDR.Bits() > 0 {
		to = flow.to.Samples()[0] // an address of the destination
	}
	if flow.pod.IsValid() && f.tunnel != 0 {
		if hops := f.lookUp(lookup{flow.pod, to, ifindex, f.marks[v.Addr]}); len(hops) > 0 {
			return hops
		}
	}
	if v.Gateway.IsValid() && ifindex != 0 {
		return []uplink.Hop{{Index: ifindex, Router: v.Gateway}}
	}
	return f.lookUp(lookup{to: to, ifindex: ifindex})
}

// routersToNodes returns the routers between this host and the nodes in other subnets. Those nodes send their tunnel packets to
// the VIP's via= address, which is on the interface ifindex.
func (f *finder) routersToNodes(v vip.VIP, ifindex int) []uplink.Hop {
	routers := map[uplink.Hop]bool{}
	var sameRouter netip.Prefix
	for _, node := range f.plan.Peers {
		if node.Is6() != v.Via.Is6() || sameRouter.Contains(node) {
			continue
		}
		for _, hop := range f.lookUp(lookup{to: node, ifindex: ifindex}) {
			if hop.Router.IsValid() {
				routers[hop] = true
				// Peers is sorted, so the other nodes of this /24 or /120 come next. Skip them: they have the same router.
				sameRouter = netip.PrefixFrom(node, node.BitLen()-8)
			}
		}
	}
	return firstSorted(maxRouters, routers)
}

// lookUp returns the next hops on the lookup's interface.
func (f *finder) lookUp(l lookup) []uplink.Hop {
	hops, known := f.hops[l]
	if known {
		return hops
	}
	if l.from.IsValid() {
		hops = uplink.ForwardedHops(l.from, l.to, f.tunnel, l.mark)
	} else {
		hops = uplink.Hops(l.to, l.ifindex)
	}
	f.hops[l] = slices.DeleteFunc(hops, func(hop uplink.Hop) bool { return l.ifindex != 0 && hop.Index != l.ifindex })
	return f.hops[l]
}

func firstSorted(n int, set map[uplink.Hop]bool) []uplink.Hop {
	byRouter := func(a, b uplink.Hop) int { return cmp.Or(a.Router.Compare(b.Router), a.Index-b.Index) }
	hops := slices.SortedFunc(maps.Keys(set), byRouter)
	return hops[:min(n, len(hops))]
}
