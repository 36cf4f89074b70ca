// Package rootonly builds the nftables rules that keep a host's unprivileged users from Sallyport's ports and egress IPs. Nodes
// and gateways trust a packet by its source address, and every socket of a host has that address. So the sending host has to
// tell its users apart. The agent and the gateway both have these rules, because a host may run only one of them.
//
// The evidence is the user of the packet's socket. The tunnel's own packets have no such socket, and a daemon's own user counts as root.
package rootonly

import (
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/internal/inet"
	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// Refused counts the packets that these rules drop.
const Refused = "refused_user"

// Config says what only root may use.
type Config struct {
	TunnelPort    uint16
	HolderAPIPort uint16 // 0: there is none
	NodeSet       string // the table's set of the nodes' addresses
	// EgressIPs match the packets whose source is a VIP or in a block.
	EgressIPs []nf.Match
	// Except are rules that let some packets of unprivileged users pass.
	Except []nf.Rule
}

// AddTo adds the rules to a table, whose field VIPs must be set.
func (c Config) AddTo(t *nf.Table) {
	const chain, holders = "unprivileged", "holders"
	tcp, udp := nf.Protocols{"tcp"}, nf.Protocols{"udp"}
	rules := slices.Clone(c.Except)
	drop := func(m nf.Match, why string) {
		rules = append(rules, nf.Rule{Match: m, Count: Refused, Action: nf.Drop{}, Why: why})
	}
	for _, m := range c.EgressIPs {
		m.NotOut = "lo" // a connection to an address of this host has that address as its source too
		drop(m, "only a selected pod may have an egress IP")
	}
	for _, m := range []nf.Match{{DstSet: holders}, {DstSet: c.NodeSet}, {DstLocal: true}} {
		m.Protocol = udp
		m.DstPort = c.TunnelPort
		drop(m, "only root may use the tunnel")
	}
	if c.HolderAPIPort != 0 {
		rules = append(rules, nf.Rule{
			Match: nf.Match{Direction: nf.Reply}, Action: nf.Return{}, Why: "SNAT may give a client any port",
		})
		drop(nf.Match{Protocol: tcp, DstPort: c.HolderAPIPort, DstSet: holders}, "only root may ask the holder")
	}
	t.Sets = append(t.Sets, nf.Set{Name: holders, Addrs: cluster.SortedAddrs(slices.Clone(t.VIPs))})
	t.Chains = append(t.Chains,
		nf.Chain{
			Name: "root-only", Hook: nf.OutputLast,
			Rules: []nf.Rule{{Match: nf.Match{Unprivileged: true}, Action: nf.Goto{Chain: chain}}},
		},
		nf.Chain{Name: chain, Rules: rules},
	)
}

// FromBlocks returns a match for the sources in each block of one address family.
func FromBlocks(blocks cluster.Blocks, family inet.Family) (matches []nf.Match) {
	for _, vip := range slices.DeleteFunc(blocks.VIPs(), func(a netip.Addr) bool { return !family.Has(a) }) {
		matches = append(matches, nf.Match{SrcNet: blocks[vip]})
	}
	return matches
}
