package cluster

import (
	"cmp"
	"hash/crc32"
	"math/bits"
	"net/netip"
	"strings"
)

// Gateways compare their faults to decide which of them should hold a VIP. This file defines the kinds of fault, and which VIPs
// a Problem harms.

// Faults is a set of the kinds of Problem that harm a VIP's traffic on a gateway. A gateway that has one is impaired.
// Gateways send the set to each other, so a bit keeps its meaning in all releases.
type Faults uint32

// The kinds of fault. Each is named after the part of the host or the network that is at fault.
const (
	// Mover means that the external program fails which assigns a VIP to this host in a cloud's API. That delays a takeover,
	// but does not harm a holder that already has the address.
	Mover Faults = 1 << iota
	Forwarding
	Routing
	NextHop
	Firewall
	ReversePath
	ARP
	Conntrack
	Rules
	NodeAddress
	// SecondNextHop is set in addition to NextHop if two next hops fail. A next hop that is down for all gateways then does not
	// hide the failure of another.
	SecondNextHop
	// SwitchPort means that a next hop answers the host, but not the VIP.
	SwitchPort
	// Block means that routes use addresses of the VIP's block (a CIDR of further egress IPs) which another gateway is
	// configured with, but this one is not.
	Block
	// BlockDelivery means that a router answers the VIP, but no address of its block.
	BlockDelivery
	// Credentials means that the gateway's token has expired or is rejected, so that it learns of no new pod.
	Credentials
	// StaleView means that the gateway cannot follow the API server, so that it learns of no new pod.
	StaleView
)

// HolderOnlyFaults are the faults that only a holder can test. A former holder cannot test them again, so it keeps reporting
// them for a while, even if they have been repaired.
const HolderOnlyFaults = Firewall | SwitchPort | BlockDelivery

// subjectBits are the upper 16 bits. They distinguish faults of the same kind: see WithSubject.
const subjectBits Faults = 0xffff << 16

// WithSubject sets two of the upper 16 bits, chosen by a hash of the thing that is faulty. Without them, a fault that all
// gateways have would hide a second fault of the same kind on one gateway. With them, two such faults look the same in only one
// case of sixty.
func (f Faults) WithSubject(subject string) Faults {
	sum := crc32.ChecksumIEEE([]byte(subject))
	return f | 1<<(16+sum%16) | 1<<(16+sum/16%16)
}

var faultNames = [...]string{
	"mover", "forwarding", "routing", "next hop", "firewall", "rp_filter", "ARP", "conntrack", "rules", "node address", "second next hop", "switch port", "block", "block delivery",
	"credentials", "stale view",
}

// Names returns the names of the faults. Those that only a later release knows are called "other".
func (f Faults) Names() (names []string) {
	for i, name := range faultNames {
		if f&(1<<i) != 0 {
			names = append(names, name)
		}
	}
	if (f&^subjectBits)>>len(faultNames) != 0 {
		names = append(names, "other")
	}
	return names
}

func (f Faults) String() string { return strings.Join(f.Names(), ", ") }

// OfHolder returns the faults that harm a VIP that the gateway holds already.
func (f Faults) OfHolder() Faults { return f &^ Mover }

// Compare orders gateways as holders, the best first: it returns a negative number if f is better than other. The gateway with
// fewer kinds of fault that harm a holder is better. Ties go to the one with fewer kinds in all, and then to the one with fewer
// subject bits.
func (f Faults) Compare(other Faults) int {
	count := func(f Faults) int { return bits.OnesCount32(uint32(f &^ subjectBits)) }
	return cmp.Or(count(f.OfHolder())-count(other.OfHolder()), count(f)-count(other), bits.OnesCount32(uint32(f))-bits.OnesCount32(uint32(other)))
}

// Harm says which VIPs' traffic a Problem harms on the gateway that reports it, and by which fault. The zero value is no harm.
type Harm struct {
	Fault Faults
	// To is a prefix that contains the harmed VIPs. The zero value stands for all VIPs of both address families.
	To netip.Prefix
	// Total means that none of the VIPs' traffic passes. The faults in StoppingFaults imply it.
	Total bool
}

// AsTotal returns the harm with Total set.
func (h Harm) AsTotal() Harm {
	h.Total = true
	return h
}

// Affects reports whether the harm concerns the VIP.
func (h Harm) Affects(vip netip.Addr) bool { return !h.To.IsValid() || h.To.Contains(vip) }

// Of returns the harm to one VIP.
func (f Faults) Of(vip netip.Addr) Harm {
	return Harm{Fault: f, To: netip.PrefixFrom(vip, vip.BitLen())}
}

// OfFamily returns the harm to the VIPs of one address family.
func (f Faults) OfFamily(v6 bool) Harm {
	if v6 {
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

// Unheard is the reason of a problem with a next hop that does not answer.
const Unheard Reason = "Unheard"

// ImpairedHolder is the reason of a standby's note about the faults of a VIP's holder.
const ImpairedHolder Reason = "ImpairedHolder"
