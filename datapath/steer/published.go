package steer

import (
	"net/netip"
	"slices"

	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// ExemptPublishedPorts exempts from steering the connections that the host has DNATed to a container in one of its own networks,
// as for a published port. No gateway could reach that container.
func ExemptPublishedPorts(t *nf.Table, networks []netip.Prefix) {
	c := &t.Chains[slices.IndexFunc(t.Chains, func(c nf.Chain) bool { return c.Hook == nf.PreroutingTranslated })]
	local := slices.IndexFunc(c.Rules, func(r nf.Rule) bool { return r.Match.DstLocal })
	for _, network := range networks {
		if network.Addr().Is6() == t.IPv6 {
			c.Rules = slices.Insert(c.Rules, local, nf.Rule{Match: nf.Match{DstNet: network, DNATed: true}, Action: nf.Return{}, Why: "a port that this host publishes"})
		}
	}
}
