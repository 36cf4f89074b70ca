package nexthop

import (
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/internal/uplink"
	"github.com/sallyport/sallyport/vip"
)

// path is one next hop of one VIP: a router, or a partner on the same link. The gateway checks it by ARP or NDP requests from two
// source addresses: this host's own, and the VIP. A working next hop may ignore either, so several fields say when silence is a
// fault.
type path struct {
	link
	vip.Request // has Hop, the next hop, and From, the source of the VIP's requests (zero: it sends none)
	vip         netip.Addr
	iface       string
	ownAddr     netip.Addr // the source of this host's own ARP requests; zero if it has none, and for IPv6
	ownAddr6    netip.Addr // a global IPv6 address of this host on the interface, if the next hop has IPv6
	// surelyAnswersOwn is true if a working next hop is certain to reply to a request from this host's own address.
	// surelyAnswersVIP is the same for a request from the VIP.
	surelyAnswersOwn, surelyAnswersVIP bool
	// mustAnswer is true if silence towards both addresses means that no traffic passes.
	mustAnswer bool
	// reportOnly is true for an on-link partner of a VIP that also has routers. Its silence is reported but is no fault of this
	// gateway, because the routers' replies show whether this host can reach the network.
	reportOnly     bool
	staticEntryMAC string // of the next hop's static neighbour entry, or ""

	// firstHopOf has the EgressRoutes whose list of next hops starts with this one. Watch.Outages checks them when this path has
	// failed. The routes' other paths need no copy, because a route has an outage only if all of its next hops have failed.
	firstHopOf []routeHops

	// block is the VIP's CIDR of further egress IPs, if it has one. A switch port may pass the block's addresses and drop the
	// VIP's. So if a route has the VIP itself as its egress IP (usesVIPItself), TCP acknowledgements that arrive for the block do not
	// prove that the path works for the VIP (see traffic.go).
	block         netip.Prefix
	usesVIPItself bool
	subnets       []netip.Prefix // of the interface
}

// link is an interface with one of the two neighbour protocols.
type link struct {
	index  int
	family inet.Family
}

// paths returns the VIP's path to each of the next hops. It skips those whose interface uses neither ARP nor NDP. from is the
// source of the VIP's ARP or NDP requests: the VIP itself, or its second address to which nodes tunnel (via= in --vip). areRouters
// is false if the hops are partners on the link.
func (f *finder) paths(v vip.VIP, from netip.Addr, hops []uplink.Hop, areRouters bool) (paths []path) {
	sendsFromVIP := func(r cluster.PlannedRoute) bool { return slices.Contains(r.EgressIPs(), v.Addr) }
	usesVIPItself := slices.ContainsFunc(f.plan.Routes, sendsFromVIP)
	for _, hop := range hops {
		iface, resolves := f.host.ResolvesNeighbours(hop.Index)
		if !resolves || slices.Contains(f.vipAddrs, hop.Router) {
			continue
		}
		p := path{
			link: link{hop.Index, inet.FamilyOf(hop.Router)}, Request: vip.Request{Hop: hop.Router},
			vip: v.Addr, iface: iface, block: v.Block, usesVIPItself: usesVIPItself, subnets: f.subnets[iface],
		}
		if !v.Routed && p.family.Has(from) {
			p.From = from
		}
		f.chooseSource(&p)
		p.staticEntryMAC = f.staticMAC(hop)
		// Silence is no fault in two cases. A partner may not exist yet, although a route lists it. And a static neighbour entry
		// may be there precisely because its next hop never answers.
		p.mustAnswer = areRouters && p.staticEntryMAC == ""
		if !p.mustAnswer {
			p.surelyAnswersOwn = false
			p.surelyAnswersVIP = false
		}
		paths = append(paths, p)
	}
	return paths
}

// chooseSource picks this host's own source address for the requests, and sets p.surelyAnswersOwn and p.surelyAnswersVIP. Many
// routers ignore ARP from outside their subnet, whereas a neighbour solicitation may have any source. For IPv6 only a global
// address makes an answer certain, because a link-local one may still be tentative.
func (f *finder) chooseSource(p *path) {
	p.surelyAnswersVIP = p.family == inet.IPv6
	for _, subnet := range f.subnets[p.iface] {
		switch ownAddr := subnet.Addr(); {
		case !p.family.Has(ownAddr) || slices.Contains(f.vipAddrs, ownAddr): // of the other family, or a VIP
		case p.family == inet.IPv6:
			p.surelyAnswersOwn = p.surelyAnswersOwn || ownAddr.IsGlobalUnicast()
			if ownAddr.IsGlobalUnicast() && !p.ownAddr6.IsValid() {
				p.ownAddr6 = ownAddr
			}
		case subnet.Contains(p.Hop): // IPv4 from here on; the next hop's own subnet is the best choice
			p.ownAddr = ownAddr
			p.surelyAnswersOwn = true
			p.surelyAnswersVIP = subnet.Contains(p.From)
			return
		// The VIP is in this subnet and the router is not, as with an onlink route. A router that filters ARP by the source's subnet
		// then treats this host's address and the VIP alike. It cannot work while it ignores both, so it must answer both.
		case subnet.Contains(p.From):
			p.ownAddr = ownAddr
			p.surelyAnswersOwn = true
			p.surelyAnswersVIP = true
		case !p.ownAddr.IsValid(): // any address, as a last resort
			p.ownAddr = ownAddr
		}
	}
}

func (f *finder) staticMAC(hop uplink.Hop) string {
	if _, known := f.staticMACs[hop.Index]; !known {
		f.staticMACs[hop.Index], _ = f.host.StaticNeighbours(hop.Index) // after an error, the next findPaths tries again
	}
	return f.staticMACs[hop.Index][hop.Router].String()
}
