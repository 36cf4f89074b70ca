package steer

import (
	"net/netip"
	"slices"

	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// ExemptPublishedPorts adds rules to the agent's table t, so that connections to a container port that this host publishes
// are not sent to a gateway. Docker DNATs such a connection to the container's address, such as 172.17.0.2. An EgressRoute to
// 0.0.0.0/0 would then match it, but a gateway cannot reach that container. networks are this host's container networks.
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
