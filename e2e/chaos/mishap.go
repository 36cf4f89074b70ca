package chaos

import (
	"fmt"
	"math/rand/v2"
	"net/netip"

	"github.com/sallyport/sallyport/e2e/lab"
)

// ipVersion is an address family: 4 or 6.
type ipVersion int

func (v ipVersion) other() ipVersion { return 10 - v }

func (v ipVersion) andOtherIf(dual bool) []ipVersion {
	if dual {
		return []ipVersion{v, v.other()}
	}
	return []ipVersion{v}
}

// of returns an IPv4 address of the lab, or its twin.
func (v ipVersion) of(four netip.Addr) netip.Addr {
	if v == 6 {
		return lab.Twin(four)
	}
	return four
}

// A Mishap is the plan of a contained run: a site with the tenants A and B, and one flaw that does not concern B.
type Mishap struct {
	Flaw    *Flaw
	Network Network

	// Everything has the base family. Each of the following may have the other family too.
	Base                                            ipVersion
	DualPods, DualNodes, DualVIPs, DualDestinations bool
	// Family is that of A's VIP, and of the flaw.
	Family ipVersion

	// Spare makes a wrong --vip one that no route uses, so that A must work too.
	Spare bool
	// Early means that the flaw is older than the programs.
	Early bool
	// Gateway gets B's VIP, and is the node whose address is misused. Pick chooses among a host's addresses.
	Gateway, Pick int
	// Boots is the node that reboots.
	Boots int
}

// MishapOf draws a mishap. Consecutive seeds have all flaws in turn, and then again in the other family. The rest is drawn until it fits the flaw.
func MishapOf(seed uint64) Mishap { return mishapOf(seed, Flaws) }

// Mishap returns the mishap of a contained run.
func (p Plan) Mishap() Mishap {
	if p.Groups {
		return mishapOf(p.Seed, groupFlaws)
	}
	return MishapOf(p.Seed)
}

func mishapOf(seed uint64, flaws []*Flaw) Mishap {
	r := rand.New(rand.NewPCG(seed, 103))
	oneIn := func(n int) bool { return r.IntN(n) == 0 }
	version := func(six bool) ipVersion { return map[bool]ipVersion{false: 4, true: 6}[six] }
	round, row := seed/uint64(len(flaws)), seed%uint64(len(flaws))
	f := flaws[row]
	for {
		m := Mishap{
			Flaw: f, Network: []Network{ARP, TwoNetworks, Routed}[r.IntN(3)],
			Base: version(oneIn(6)), DualPods: oneIn(2), DualNodes: oneIn(2), DualVIPs: oneIn(2), DualDestinations: oneIn(2),
			Family: version((round+row)%2 == 1 || f.onlyIPv6),
			Spare:  oneIn(3) && f.flag != nil, Early: oneIn(3) || f.flag != nil,
			Gateway: 1 + r.IntN(len(gatewayNodes)), Pick: r.IntN(6), Boots: min(1+r.IntN(6), workerNode),
		}
		// A VIP of a family that the Nodes lack would be a second flaw, and A needs pods of its family.
		sound := (m.DualNodes || !m.DualVIPs) && (m.Family == m.Base || (m.DualNodes && m.DualPods))
		if sound && (!f.ofFamily || m.Family != m.Base) && (f.on == nil || f.on(m)) {
			return m
		}
	}
}

func (m Mishap) families(dual bool) []ipVersion { return m.Base.andOtherIf(dual) }

func (m Mishap) String() string {
	text := fmt.Sprintf("%s, in IPv%d", m.Flaw.Name, m.Family)
	if m.Spare {
		text += ", unused"
	}
	if m.Early {
		text += ", from the start"
	}
	return fmt.Sprintf("%s; %s; IP versions of pods %v, Nodes %v, VIPs %v, destinations %v; n%d boots",
		text, m.Network, m.families(m.DualPods), m.families(m.DualNodes), m.families(m.DualVIPs), m.families(m.DualDestinations), m.Boots)
}
