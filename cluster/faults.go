package cluster

import (
	"cmp"
	"hash/crc32"
	"math/bits"
	"net/netip"
	"strings"

	"github.com/sallyport/sallyport/internal/inet"
)

// Gateways compare their faults to decide which of them should hold a VIP. This file defines the kinds of fault, and which VIPs
// a Problem harms.

// Faults is a set of the kinds of Problem that harm a VIP's traffic on a gateway. A gateway that has one is impaired.
// Gateways send the set to each other, so a bit keeps its meaning in all releases.
type Faults uint64

// The kinds of fault. Each is named after the part of the host or the network that is at fault.
const (
	// Mover means that the --mover command fails, which assigns a VIP to this host through a cloud's API. That delays a takeover,
	// but does not harm a holder that already has the address.
	Mover       Faults = 1 << iota
	Forwarding         // IP forwarding is off
	Routing            // the host has no route to a destination
	NextHop            // a next hop does not answer, or the VIP's configured one is unusable
	Firewall           // the host's firewall drops the packets
	ReversePath        // a reverse-path filter drops the packets
	ARP                // the host does not answer ARP or NDP for an egress IP
	Conntrack          // conntrack is full, or rejects replicated entries
	Rules              // Sallyport's rules cannot be written, or other software keeps changing them
	NodeAddress        // the gateway's address belongs to no Node, so other hosts drop its tunnel packets
	// SecondNextHop is set in addition to NextHop if two next hops fail. A next hop that is down for all gateways then does not
	// hide the failure of another.
	SecondNextHop
	// SwitchPort means that a next hop answers the host, but not the VIP.
	SwitchPort
	// Block means that this gateway lacks the VIP's block (a CIDR of further egress IPs) in its configuration. Another gateway
	// has that block, and routes use its addresses.
	Block
	// BlockDelivery means that a router answers the VIP, but no address of its block.
	BlockDelivery
	// Credentials means that the gateway's token has expired or is rejected, so that it learns of no new pod.
	Credentials
	// StaleView means that the gateway cannot follow its source of the cluster state, so that it learns of no new pod.
	StaleView

// The next 16 bits are subjectBits. A further kind is therefore declared as 1 << 32, 1 << 33 and so on.
)

// HolderOnlyFaults are the faults that only a holder can test. A former holder cannot test them again, so it keeps reporting
// them for a while, even if they have been repaired.
const HolderOnlyFaults = Firewall | SwitchPort | BlockDelivery

// subjectBits distinguish faults of the same kind: see WithSubject.
const subjectBits Faults = 0xffff << 16

// WithSubject tells two faults of the same kind apart by their subject, the thing that is faulty. For example, no gateway has a
// route to 203.0.113.0/24, and one also lacks a route to 198.51.100.0/24. All have the fault Routing, but that one must rank
// lower.
//
// A hash of the subject sets two of the subjectBits. In about one case of 67, a second subject sets no further bit.
func (f Faults) WithSubject(subject string) Faults {
	sum := crc32.ChecksumIEEE([]byte(subject))
	return f | 1<<(16+sum%16) | 1<<(16+sum/16%16)
}

var faultNames = map[Faults]string{
	Mover: "mover", Forwarding: "forwarding", Routing: "routing", NextHop: "next hop", Firewall: "firewall",
	ReversePath: "rp_filter", ARP: "ARP", Conntrack: "conntrack", Rules: "rules", NodeAddress: "node address",
	SecondNextHop: "second next hop", SwitchPort: "switch port", Block: "block", BlockDelivery: "block delivery",
	Credentials: "credentials", StaleView: "stale view",
}

// Names returns the names of the faults.
func (f Faults) Names() (names []string) {
	for rest := f &^ subjectBits; rest != 0; rest &= rest - 1 { // for each bit that is set
		names = append(names, cmp.Or(faultNames[rest&-rest], "a fault of a later release"))
	}
	return names
}

func (f Faults) String() string { return strings.Join(f.Names(), ", ") }

// OfHolder returns the faults that harm a VIP that the gateway holds already.
func (f Faults) OfHolder() Faults { return f &^ Mover }

// Compare orders gateways as holders, the best first: it returns a negative number if f is better than other. It compares three
// counts in turn, and the lower one wins: the kinds of fault without Mover, all kinds of fault, and the subject bits.
func (f Faults) Compare(other Faults) int {
	count := func(f Faults) int { return bits.OnesCount64(uint64(f &^ subjectBits)) }
	return cmp.Or(count(f.OfHolder())-count(other.OfHolder()), count(f)-count(other),
		bits.OnesCount64(uint64(f))-bits.OnesCount64(uint64(other)))
}

// Harm says which VIPs' traffic a Problem harms on the gateway that reports it, and by which fault. The zero value is no harm.
type Harm struct {
	Fault Faults
	// To is a prefix that contains the harmed VIPs. The zero value stands for all VIPs of both address families.
	To netip.Prefix
	// Total means that none of the VIPs' traffic passes. The faults in StoppingFaults imply it.
	Total bool
}

// Affects reports whether the harm concerns the VIP.
func (h Harm) Affects(vip netip.Addr) bool { return !h.To.IsValid() || h.To.Contains(vip) }

// Of returns the Harm that the faults f do to one VIP.
func (f Faults) Of(vip netip.Addr) Harm {
	return Harm{Fault: f, To: netip.PrefixFrom(vip, vip.BitLen())}
}

// OfFamily returns the harm to the VIPs of one address family.
func (f Faults) OfFamily(family inet.Family) Harm {
	if family == inet.IPv6 {
		return Harm{Fault: f, To: netip.PrefixFrom(netip.IPv6Unspecified(), 0)}
	}
	return Harm{Fault: f, To: netip.PrefixFrom(netip.IPv4Unspecified(), 0)}
}

// OfAll returns the harm to all VIPs.
func (f Faults) OfAll() Harm { return Harm{Fault: f} }

// FaultsOf returns the faults by which the problems harm the traffic of the VIP.
func FaultsOf(problems []Problem, vip netip.Addr) (f Faults) {
	for _, p := range problems {
		if p.Harm.Affects(vip) {
			f |= p.Harm.Fault
		}
	}
	return f
}
