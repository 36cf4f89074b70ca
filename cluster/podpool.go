package cluster

import (
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/internal/netfilter"
)

// The pod pool is the CIDR from which the CNI takes pod addresses. It can be far wider than the pods need, as Cilium's 10.0.0.0/8
// is, and so contain partners. A destination that is a small part of the pool is assumed to be such a partner. A wider
// destination, such as 0.0.0.0/0, steers no address of the pool, so that it leaves pod-to-pod traffic alone. A node masquerades
// no packet to a pod, so a packet that it does masquerade is for a partner. The node drops that one (HoldInPool).

// mostPartnerHostBits is the size of the widest such destination: a /24 in IPv4, and a /120 in IPv6.
const mostPartnerHostBits = 8

// InternalRanges returns the CIDRs that no route matches: s.Internal (such as the Service CIDR), and the pod pool without the
// partners in it.
func (s Snapshot) InternalRanges() []netip.Prefix {
	if len(s.PodPool) == 0 {
		return s.Internal
	}
	var partners []netfilter.Target
	for _, r := range s.resolved() { // the routes, with their hostnames replaced by addresses
		for _, d := range r.Destinations {
			if s.isPartnerInPool(d.CIDR) {
				partners = append(partners, netfilter.Target{CIDR: d.CIDR, Except: d.Except})
			}
		}
	}
	if partners == nil {
		return slices.Concat(s.Internal, s.PodPool)
	}
	except := netfilter.Cover(partners) // Cover turns CIDRs with exceptions into a plain list of CIDRs
	pool := make([]netfilter.Target, len(s.PodPool))
	for i, p := range s.PodPool {
		pool[i] = netfilter.Target{CIDR: p, Except: except}
	}
	return slices.Concat(s.Internal, netfilter.Cover(pool))
}

func (s Snapshot) isPartnerInPool(cidr netip.Prefix) bool {
	inside := func(pool netip.Prefix) bool { return pool.Bits() < cidr.Bits() && pool.Contains(cidr.Addr()) }
	return cidr.Addr().BitLen()-cidr.Bits() <= mostPartnerHostBits && slices.ContainsFunc(s.PodPool, inside)
}

// wideInPool returns the parts of the destinations that lie in the pod pool, and are not steered.
func (s Snapshot) wideInPool(destinations []Destination) (parts []Destination) {
	for _, pool := range s.PodPool {
		for _, d := range destinations {
			if !pool.Overlaps(d.CIDR) || s.isPartnerInPool(d.CIDR) {
				continue
			}
			part := Destination{CIDR: d.CIDR, Except: normalize(d.Except), Ports: d.Ports}
			if covers(d.CIDR, pool) {
				part.CIDR = pool.Masked()
			}
			parts = append(parts, part)
		}
	}
	return parts
}
