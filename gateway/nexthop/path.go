package nexthop

import (
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/internal/uplink"
	"github.com/sallyport/sallyport/vip"
)

// path is one next hop of one VIP, with the source addresses from which to send it ARP or NDP requests.
type path struct {
	link
	vip.Request // From is the zero Addr if the VIP cannot ask this next hop itself
	vip         netip.Addr
	iface       string
	own         netip.Addr // the source of this host's own ARP requests; the zero Addr if it has none, and for IPv6
	own6        netip.Addr // a global IPv6 address of this host on the interface, if the next hop has IPv6
	// answersOwn and answersVIP are true if a working next hop is certain to reply to a request from this host's own address,
	// and from the VIP.
	answersOwn, answersVIP bool
	// mustAnswer is true if no traffic passes unless the next hop answers one of the two.
	mustAnswer bool
	// reportOnly is true for an on-link partner of a VIP that also has routers. Its silence is reported but is no fault of this
	// gateway, because the routers' replies show whether this host can reach the network.
	reportOnly bool
	static     string // the MAC of the next hop's static neighbour entry, or ""

	needs []routeHops // of the routes whose first next hop this is; see attachRouteHops

	sources []netip.Prefix // of the VIP's connections
	subnets []netip.Prefix // of the interface
}

// link is an interface with one of the two neighbour protocols.
type link struct {
	index int
	v6    bool
}

// paths returns a path from one address of a VIP to each of the next hops whose interface uses ARP or NDP.
func (f *finder) paths(v vip.VIP, from netip.Addr, hops []uplink.Hop, areRouters bool) (paths []path) {
	sources := []netip.Prefix{netip.PrefixFrom(v.Addr, v.Addr.BitLen())}
	sendsItself := func(r cluster.PlannedRoute) bool { return slices.Contains(r.EgressIPs(), v.Addr) }
	if v.Block.IsValid() && !slices.ContainsFunc(f.plan.Routes, sendsItself) { // a port may pass the block, and drop the VIP
		sources = append(sources, v.Block)
	}
	for _, hop := range hops {
		iface, resolves := f.host.ResolvesNeighbours(hop.Index)
		if !resolves || slices.Contains(f.floating, hop.Router) {
			continue
		}
		p := path{link: link{hop.Index, hop.Router.Is6()}, Request: vip.Request{Hop: hop.Router}, vip: v.Addr, iface: iface, sources: sources, subnets: f.subnets[iface]}
		if !v.Routed && from.Is6() == p.v6 {
			p.From = from
		}
		f.chooseSource(&p)
		p.static = f.staticMAC(hop)
		// A partner may be listed before it exists. A static entry may be there because the next hop never answers.
		p.mustAnswer = areRouters && p.static == ""
		if !p.mustAnswer {
			p.answersOwn = false
			p.answersVIP = false
		}
		paths = append(paths, p)
	}
	return paths
}

// chooseSource finds this host's own source address. Many routers ignore ARP from outside their subnet, whereas a
// neighbour solicitation may have any source. A link-local address alone may still be tentative.
func (f *finder) chooseSource(p *path) {
	p.answersVIP = p.v6
	for _, subnet := range f.subnets[p.iface] {
		switch own := subnet.Addr(); {
		case own.Is6() != p.v6 || slices.Contains(f.floating, own):
		case p.v6:
			p.answersOwn = p.answersOwn || own.IsGlobalUnicast()
			if own.IsGlobalUnicast() && !p.own6.IsValid() {
				p.own6 = own
			}
		case subnet.Contains(p.Hop):
			p.own = own
			p.answersOwn = true
			p.answersVIP = subnet.Contains(p.From)
			return
		case subnet.Contains(p.From): // an onlink router that ignores this address would ignore the VIP too
			p.own = own
			p.answersOwn = true
			p.answersVIP = true
		case !p.own.IsValid():
			p.own = own
		}
	}
}

func (f *finder) staticMAC(hop uplink.Hop) string {
	if _, known := f.static[hop.Index]; !known {
		f.static[hop.Index], _ = f.host.StaticNeighbours(hop.Index) // the next search tries again
	}
	return f.static[hop.Index][hop.Router].String()
}
