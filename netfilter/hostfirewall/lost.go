package hostfirewall

import (
	"strings"

	nf "github.com/sallyport/sallyport/netfilter"
	"github.com/sallyport/sallyport/tunnel"
)

// CountingName is the name of the Counting table. A host's agent and gateway want the same table, so they share it.
const CountingName = "sally_wall"

// Hooks are where the host's own rules may drop packets that our tables let through: forward for the pods' packets,
// input and output for the tunnel's outer packets.
var Hooks = []nf.Hook{nf.ForwardFilter, nf.InputFilter, nf.OutputFilter}

// places maps each hook to the chain of iptables there, and to our hooks before and behind that chain.
var places = map[nf.Hook]struct {
	chain          string
	before, behind nf.Hook
}{
	nf.ForwardFilter: {"FORWARD", nf.ForwardBefore, nf.ForwardBehind},
	nf.InputFilter:   {"INPUT", nf.InputBefore, nf.InputBehind},
	nf.OutputFilter:  {"OUTPUT", nf.OutputBefore, nf.OutputBehind},
}

// counters returns the names of the counters before and behind other programs' rules at the hook. Counters are read in
// the order of their names, so a packet that arrives between the two reads is never counted as lost.
func counters(at nf.Hook) (before, behind string) {
	chain := strings.ToLower(places[at].chain)
	return chain + "_1_before", chain + "_2_behind"
}

// Counting returns a table that drops nothing. It counts the tunnel's packets before and behind the host's own firewall.
// withForwarded gives the table of releases up to 0.5.0, which count the forwarded packets there too.
func Counting(t tunnel.Config, ipv6, withForwarded bool) nf.Table {
	none := nf.Masked{Mask: t.Marks.Mask}
	table := nf.Table{Name: CountingName, IPv6: ipv6}
	for _, at := range Hooks {
		matches := []nf.Match{{Protocol: nf.Protocols{"udp"}, DstPort: t.Port}}
		if at == nf.ForwardFilter {
			if !withForwarded {
				continue
			}
			matches = []nf.Match{{In: t.Device, NotConnMark: &none}, {Out: t.Device, NotConnMark: &none}}
		}
		counted := func(hook nf.Hook, counter string) {
			c := nf.Chain{Name: string(hook), Hook: hook}
			for _, m := range matches {
				c.Rules = append(c.Rules, nf.Rule{Match: m, Count: counter})
			}
			table.Chains = append(table.Chains, c)
		}
		before, behind := counters(at)
		counted(places[at].before, before)
		counted(places[at].behind, behind)
	}
	return table
}

// Lost returns how many packets other programs' rules at the hook have dropped, and how many they have passed, since
// the counters were created. Those of forwarded packets are in a program's own table.
func Lost(counts map[string]nf.Counts, at nf.Hook) (lost, passed uint64) {
	before, behind := counters(at)
	if at == nf.ForwardFilter {
		before = ForwardedBefore
		behind = ForwardedBehind
	}
	passed = counts[behind].Packets
	return max(counts[before].Packets, passed) - passed, passed
}
