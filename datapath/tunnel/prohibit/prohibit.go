// Package prohibit plans "prohibit" routes that block destinations. They are the agent's last resort to fail closed: on
// a kernel that rejects all of its nftables rules, and beside a CNI whose packets bypass those rules.
package prohibit

import (
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/internal/inet"
)

// Plan makes the host reject the packets of one address family that go from one of the sources to one of the destinations. Its ip
// rules come after those that match an fwmark, so packets that are still marked for the tunnel are not affected. Without sources
// and destinations, the plan removes the block.
func Plan(cfg tunnel.Config, family inet.Family, sources, destinations []netip.Prefix) tunnel.Plan {
	p := tunnel.OneTable(family, cfg.ProhibitTable())
	addRoutes(&p, destinations, tunnel.Route{Type: tunnel.Prohibit})
	for _, from := range sources {
		addRule(&p, tunnel.Rule{Priority: cfg.UnmarkedPriority(), Src: from})
	}
	return p
}

// addRoutes adds routes like the given ones to each destination.
func addRoutes(p *tunnel.Plan, destinations []netip.Prefix, routes ...tunnel.Route) {
	for _, to := range slices.Compact(slices.SortedFunc(slices.Values(destinations), netip.Prefix.Compare)) {
		for _, r := range routes {
			r.Table = p.FirstTable
			r.Dst = to
			p.Routes = append(p.Routes, r)
		}
	}
}

func addRule(p *tunnel.Plan, r tunnel.Rule) {
	r.Family = p.Family
	r.Table = p.FirstTable
	if r.Src.Bits() == 0 {
		// The kernel would reject a rule for all sources (/0) as a duplicate of any rule that has a source. So add one rule for
		// each half of the address space (/1).
		upper := r.Src.Addr().AsSlice()
		upper[0] = 0x80
		half, _ := netip.AddrFromSlice(upper)
		r.Src = netip.PrefixFrom(r.Src.Addr(), 1)
		p.Rules = append(p.Rules, r)
		r.Src = netip.PrefixFrom(half, 1)
	}
	p.Rules = append(p.Rules, r)
}
