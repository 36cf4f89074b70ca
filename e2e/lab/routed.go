package lab

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
)

// In a routed lab, each node has a subnet of its own behind the router. A VIP is in none of these subnets, so the
// router sends no ARP request for it, and delivers its packets only by the route that RouteVIP sets.
//
//	node n1 10.0.1.2    node n2 10.0.2.2    …
//	       |                   |                  each link passes the switch, where faults are made
//	   n1 10.0.1.1         n2 10.0.2.1            the router's interfaces have the names of the nodes
//	        \________ router ________/ ── partner
var (
	// routedNet has all addresses of the nodes of a routed lab.
	routedNet = netip.MustParsePrefix("10.0.0.0/12")
	// Covers are those of the manual's examples. The VIPs of a routed lab may be in them, besides 192.0.2.0/24.
	Covers = []netip.Prefix{netip.MustParsePrefix("198.51.100.8/29"), netip.MustParsePrefix("2001:db8:100::/64")}

	spareVIPNet = netip.MustParsePrefix("198.51.100.0/24")
	// SharedNet is a layer 2 network that the nodes of a routed lab have on eth2 if a VIP is in it. Such a VIP moves by ARP.
	SharedNet = netip.MustParsePrefix("172.30.0.0/24")

	routerShared = host(SharedNet, 254)
)

// routerTable makes partitions in a routed lab, where no frame goes from one node's port of the switch to another's.
const routerTable = `table inet lab {
	set cut {
		type ifname . ifname
	}
	chain forward {
		type filter hook forward priority 0
		iifname . oifname @cut drop
	}
}
`

// uplink is a link between a node and the router.
type uplink struct {
	node, number int // the number is 0 for eth0, and 1 for eth1
}

// uplinks returns node j's. They have its default route.
func (l *Lab) uplinks(j int) []uplink {
	if l.Options.TwoUplinks {
		return []uplink{{j, 0}, {j, 1}}
	}
	return []uplink{{j, 0}}
}

// port is the name of the node's port at the switch, and of the router's interface.
func (u uplink) port() string { return NodeName(u.node) + []string{"", "-b"}[u.number] }

func (u uplink) routerPort() string { return "r-" + u.port() }
func (u uplink) segment() string    { return "link-" + u.port() }
func (u uplink) ifname() string     { return fmt.Sprintf("eth%d", u.number) }

func (u uplink) nodeMAC() net.HardwareAddr { return mac(u.node, u.number) }

func (u uplink) routerAddr() netip.Addr {
	return netip.AddrFrom4([4]byte{10, byte(u.number), byte(u.node), 1})
}

func (u uplink) nodeAddr() netip.Addr { return u.routerAddr().Next() }

// RouterAddr is the router's address in the subnet of node j's eth0, in a routed lab.
func RouterAddr(j int) netip.Addr { return uplink{j, 0}.routerAddr() }

// loopbackAddr is node j's address in a lab with two uplinks.
func loopbackAddr(j int) netip.Addr { return netip.AddrFrom4([4]byte{10, 2, 0, byte(j)}) }

// IsRouted reports whether the router delivers the VIP by a route, and not by ARP.
func (l *Lab) IsRouted(vip netip.Addr) bool { return l.Options.Routed && !inBoth(SharedNet, vip) }

// inBoth reports whether a CIDR or its twin has the address.
func inBoth(p netip.Prefix, a netip.Addr) bool { return p.Contains(a) || TwinRange(p).Contains(a) }

// hasSharedNet reports whether a routed lab has a VIP that moves by ARP.
func (l *Lab) hasSharedNet() bool {
	return l.Options.Routed && slices.ContainsFunc(l.Options.VIPs, func(v netip.Addr) bool { return !l.IsRouted(v) })
}

func sharedPort(j int) string { return NodeName(j) + "-l2" }

// routingSysctls make a host use all next hops of a route, except those whose link is down. They are not the
// defaults: a routing daemon would withdraw such a next hop, and none runs here. They hide a dead next hop that stays in use.
var routingSysctls = []string{
	"ipv4/fib_multipath_hash_policy=1", "ipv6/fib_multipath_hash_policy=1",
	"ipv4/conf/all/ignore_routes_with_linkdown=1", "ipv6/conf/all/ignore_routes_with_linkdown=1",
}

// buildSubnets makes the router's side of each uplink, and routes each VIP to the first gateway.
func (l *Lab) buildSubnets(r *machine) error {
	errs := []error{r.Sysctls(routingSysctls...), r.nft(routerTable)}
	for j := 1; j <= l.Options.Nodes; j++ {
		if l.inRack(j) {
			errs = append(errs, l.buildRack(r, j))
			continue
		}
		for _, u := range l.uplinks(j) {
			errs = append(errs, l.plugRouter(r, u), r.up(u.port(), netip.PrefixFrom(u.routerAddr(), 24)))
		}
		own := []netip.Prefix{PodCIDR(j)}
		if l.Options.TwoUplinks {
			own = append(own, netip.PrefixFrom(loopbackAddr(j), 32))
		}
		for _, dst := range withTwins(own) {
			errs = append(errs, l.routeToNode(r, dst, j))
		}
	}
	if l.Options.Cloud != nil {
		errs = append(errs, l.buildCloud(r))
	}
	if len(l.Options.GatewayNodes) > 0 && !l.Options.Racks {
		errs = append(errs, l.RouteVIPs(l.Options.GatewayNodes[0]))
	}
	return errors.Join(errs...)
}

// plugRouter makes an uplink's segment, and connects a router to it.
func (l *Lab) plugRouter(r *machine, u uplink) error {
	sw, err := l.machine(Switch)
	if err != nil {
		return err
	}
	if err := sw.bridge(u.segment(), mac(0xfe, 0x100*(u.number+1)+u.node)); err != nil {
		return err
	}
	return l.plug(u.segment(), u.routerPort(), r, u.port(), mac(0xf1, 0x100*(u.number+1)+u.node))
}

// connectRouted gives node j of a routed lab its interfaces and its default routes.
func (l *Lab) connectRouted(n *machine, j int) error {
	var errs []error
	var routers []netip.Addr
	for _, u := range l.uplinks(j) {
		errs = append(errs, l.plug(u.segment(), u.port(), n, u.ifname(), u.nodeMAC()), n.up(u.ifname(), netip.PrefixFrom(u.nodeAddr(), 24)))
		routers = append(routers, u.routerAddr())
	}
	var source netip.Addr
	if l.Options.TwoUplinks {
		source = loopbackAddr(j)
		errs = append(errs, n.Sysctls(routingSysctls...), n.up("lo", netip.PrefixFrom(source, 32)))
	}
	for _, dst := range withTwins([]netip.Prefix{netip.PrefixFrom(netip.IPv4Unspecified(), 0)}) {
		errs = append(errs, n.routeByAll(dst, source, routers))
	}
	if l.hasAnchors(j) {
		errs = append(errs, l.connectAnchors(n, j))
	}
	if l.hasSharedNet() {
		errs = append(errs, l.plug("outside", sharedPort(j), n, "eth2", mac(j, 4)), n.up("eth2", netip.PrefixFrom(host(SharedNet, j), 24)))
	}
	return errors.Join(errs...)
}

// routeToNode gives a router a route over all uplinks of node j.
func (l *Lab) routeToNode(r *machine, dst netip.Prefix, j int) error {
	var hops []netip.Addr
	for _, u := range l.uplinks(j) {
		hops = append(hops, u.nodeAddr())
	}
	return r.routeByAll(dst, netip.Addr{}, hops)
}

// routeByAll sets the route to dst. The next hops and the optional source are IPv4 addresses, whose twins serve for IPv6.
func (m *machine) routeByAll(dst netip.Prefix, source netip.Addr, hops []netip.Addr) error {
	r := &netlink.Route{Dst: addrNet(dst.Addr(), dst.Bits())}
	if source.IsValid() {
		r.Src = inFamilyOf(dst.Addr(), source).AsSlice()
	}
	for _, hop := range hops {
		r.MultiPath = append(r.MultiPath, &netlink.NexthopInfo{Gw: inFamilyOf(dst.Addr(), hop).AsSlice()})
	}
	if len(hops) == 1 {
		r.Gw, r.MultiPath = r.MultiPath[0].Gw, nil
	}
	if err := m.nl.RouteReplace(r); err != nil {
		return fmt.Errorf("route %s via %v in %s: %w", dst, hops, m.Name, err)
	}
	return nil
}

// inFamilyOf returns an IPv4 address, or its twin if the model is an IPv6 address.
func inFamilyOf(model, a netip.Addr) netip.Addr {
	if model.Is6() {
		return Twin(a)
	}
	return a
}

// CutUplink takes the carrier from both ends of one of node j's uplinks, eth0 or eth1. Restore and Heal give it back.
func (l *Lab) CutUplink(j int, ifname string) error {
	for _, u := range l.uplinks(j) {
		if l.Options.Routed && u.ifname() == ifname {
			return errors.Join(l.setCarrier(u.port(), false), l.setCarrier(u.routerPort(), false))
		}
	}
	return fmt.Errorf("%s has no uplink %s to the router", NodeName(j), ifname)
}
