package cluster

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/internal/inet"
)

// A route to 0.0.0.0/0 is meant to match every partner, but a dual-stack client prefers a partner's IPv6 address and would bypass
// the VIP. So such a route also gets the public IPv6 addresses as destinations, unless it lists a public IPv6 CIDR itself. A
// route to ::/0 gets the public IPv4 addresses in the same way. These "implied" destinations rank below all listed ones.

var (
	globalUnicast = netip.MustParsePrefix("2000::/3")     // RFC 4291
	nat64         = netip.MustParsePrefix("64:ff9b::/96") // RFC 6052
	privateIPv4   = []netip.Prefix{                       // RFC 1918 and RFC 6598
		netip.MustParsePrefix("10.0.0.0/8"), netip.MustParsePrefix("100.64.0.0/10"),
		netip.MustParsePrefix("172.16.0.0/12"), netip.MustParsePrefix("192.168.0.0/16"),
	}
)

// Implied reports whether a destination of a Plan is an implied one, which the route's spec does not list.
func (d Destination) Implied() bool { return d.implied }

// isEverything reports whether the destination is 0.0.0.0/0 or ::/0.
func (d Destination) isEverything() bool { return d.CIDR.Bits() == 0 }

// implied returns the route's implied destinations. They exclude the addresses of the Kubernetes API servers.
func (r *Route) implied(apiServers []netip.AddrPort) (all []Destination) {
	for i, d := range r.Destinations {
		family := inet.FamilyOf(d.CIDR.Addr())
		// If the route lists a public CIDR of the other family, the user has chosen what to match there, and nothing is implied.
		isPublicOfOtherFamily := func(o Destination) bool {
			return o.Host == "" && !family.Has(o.CIDR.Addr()) && !o.CIDR.Addr().IsPrivate()
		}
		if !d.isEverything() || slices.ContainsFunc(r.Destinations, isPublicOfOtherFamily) {
			continue
		}
		add := func(cidr netip.Prefix, except []netip.Prefix) {
			for _, server := range apiServers {
				if addr := server.Addr(); cidr.Contains(addr) {
					except = append(slices.Clip(except), netip.PrefixFrom(addr, addr.BitLen()))
				}
			}
			// position is the place of the /0 in the spec, counted from 1, so that messages can name its field.
			all = append(all, Destination{
				CIDR: cidr, Except: normalize(except), Ports: d.Ports, position: cmp.Or(d.position, i+1), implied: true,
			})
		}
		// ::/0 implies all of IPv4 but the private ranges. 0.0.0.0/0 implies global IPv6, and the NAT64 form of itself.
		if family == inet.IPv6 {
			add(netip.PrefixFrom(netip.IPv4Unspecified(), 0), privateIPv4)
			continue
		}
		add(globalUnicast, nil)
		add(nat64, throughNAT64(d.Except))
	}
	return all
}

// throughNAT64 returns the IPv6 CIDRs by which a NAT64 client reaches the IPv4 CIDRs.
func throughNAT64(ipv4 []netip.Prefix) (ipv6 []netip.Prefix) {
	for _, p := range ipv4 {
		addr := nat64.Addr().As16()
		copy(addr[12:], p.Addr().AsSlice())
		ipv6 = append(ipv6, netip.PrefixFrom(netip.AddrFrom16(addr), nat64.Bits()+p.Bits()))
	}
	return ipv6
}

// planImplied returns the route's implied destinations that are usable. They must pass the same check against the cluster's own
// addresses (own) as listed ones. That check's problems are discarded, because they would advise editing a destination that is
// not in the spec.
//
// pods are the pod addresses that lie outside own. If an implied destination contains one of them, planImplied adds a problem to
// found, but keeps the destination.
func planImplied(r *Route, own ownAddresses, pods []podAddr, apiServers []netip.AddrPort, found *problems) (planned []Destination) {
	for _, d := range r.implied(apiServers) {
		d.excluded = within(own.ranges, d.CIDR) // the cluster's own ranges inside the destination
		if _, usable := own.reserved.check(r, 0, d, nil, new(problems)); !usable {
			continue
		}
		if pod := firstInside(d, pods); pod != nil {
			found.add(routeObject(r.Name), d.field(0), RouteMatchesPods,
				"implies %s, which contains %s of Pod %s/%s, which is in no node's pod CIDR, so pod-to-pod traffic would match this route: list %[1]s, with the pod network in except",
				d.CIDR, pod.addr, pod.pod.Namespace, pod.pod.Name)
		}
		planned = append(planned, d)
	}
	return planned
}
