package steer

import (
	"net/netip"
	"slices"

	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// ExemptPublishedPorts adds rules to the agent's table t, so that a connection is not sent to a gateway if the host has DNATed
// it to a container in one of networks, which are container networks of this host. Docker does that for a published port. No
// gateway could reach that container.
func ExemptPublishedPorts(t *nf.Table, networks []netip.Prefix) {
	// The rules go into the prerouting chain that runs after DNAT, just before its rule that exempts local destinations.
	c := &t.Chains[slices.IndexFunc(t.Chains, func(c nf.Chain) bool { return c.Hook == nf.PreroutingTranslated })]
	local := slices.IndexFunc(c.Rules, func(r nf.Rule) bool { return r.Match.DstLocal })
	for _, network := range networks {
		if network.Addr().Is6() == t.IPv6 {
			c.Rules = slices.Insert(c.Rules, local, nf.Rule{Match: nf.Match{DstNet: network, DNATed: true}, Action: nf.Return{}, Why: "a port that this host publishes"})
		}
	}
}
