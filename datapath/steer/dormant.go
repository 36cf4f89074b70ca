package steer

import (
	"reflect"
	"slices"

	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// A node is "dormant" until its first selected pod or callback. It marks no packet, so it needs no ip rule, and none of the chains
// that serve marked packets. It must still stop packets: those of its holds, and forged ones. A NAT chain cannot do that, because
// it misses invalid and untracked packets. So forwarded packets keep one base chain, which most of them leave early.

// MakeDormant reduces a complete table, after CheckSources, to that of a dormant node.
func MakeDormant(t *nf.Table, device string) {
	const ourPorts = "our-ports"
	steer := slices.IndexFunc(t.Chains, func(c nf.Chain) bool { return c.Hook == nf.PreroutingTranslated })
	forward := slices.IndexFunc(t.Chains, func(c nf.Chain) bool { return c.Name == forwardChain })
	rules := t.Chains[steer].Rules
	afterChecks := slices.IndexFunc(rules, func(r nf.Rule) bool { return r.Count != ForgedSource })

	// The rules for Sallyport's ports move to a chain of their own, so that other packets pass one rule for each port.
	var first, atPorts []nf.Rule
	for _, r := range rules[:afterChecks] {
		if r.Match.DstPort == 0 {
			first = append(first, r)
			continue
		}
		port := nf.Match{Protocol: r.Match.Protocol, DstPort: r.Match.DstPort}
		if !slices.ContainsFunc(first, func(earlier nf.Rule) bool { return reflect.DeepEqual(earlier.Match, port) }) {
			first = append(first, nf.Rule{Match: port, Action: nf.Jump{Chain: ourPorts}})
		}
		atPorts = append(atPorts, r)
	}
	atPorts = append(atPorts, nf.Rule{
		Match: nf.Match{DstLocal: true}, Action: nf.Return{}, Why: "the rest is for forwarded packets",
	})
	for _, r := range t.Chains[forward].Rules {
		if r.Count == UnknownSender {
			atPorts = append(atPorts, r)
		}
	}
	established := nf.Match{State: nf.Established, NotIn: device}
	first = append(first, nf.Rule{Match: established, Action: nf.Return{}, Why: "this node steers nothing"})
	t.Chains[steer].Rules = slices.Concat(first, rules[afterChecks:])
	t.Chains = slices.DeleteFunc(append(t.Chains, nf.Chain{Name: ourPorts, Rules: atPorts}), func(c nf.Chain) bool {
		return slices.Contains([]string{forwardChain, tunnelInChain, tunnelOutChain, errorsChain, noWayOutChain}, c.Name)
	})
}
