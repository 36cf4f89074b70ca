package dnscache

import (
	"slices"
	"strings"
	"time"
)

// mostTargets limits the CNAME targets of one name. Beyond it the oldest are dropped.
const mostTargets = 64

// Target is a name that is in a hostname's CNAME chain, or was within the last day. If api.example.com is a CNAME for
// edge.example.net, the latter is a target. Targets matter because a pod's caching resolver that has the CNAME record queries
// only the target.
type Target struct {
	Name string `json:"name"`
	// Last is when the target left the hostname's CNAME chain. It is zero as long as the latest DNS answer has the target.
	Last time.Time `json:"last,omitzero"`
}

// Current reports whether the last DNS answer had the target.
func (t Target) Current() bool { return t.Last.IsZero() }

// Target returns the record of one of the name's targets. n may be nil.
func (n *Name) Target(name string) (Target, bool) {
	if n != nil {
		if i := slices.IndexFunc(n.Targets, func(t Target) bool { return t.Name == name }); i >= 0 {
			return n.Targets[i], true
		}
	}
	return Target{}, false
}

// setTargets records the targets of a DNS answer. The earlier targets that the answer lacks stay as former ones, as far as
// mostTargets allows.
func (n *Name) setTargets(current []string, now time.Time) (changed bool) {
	var all []Target
	for _, t := range n.Targets {
		if t.Current() {
			t.Last = now
		}
		if !slices.Contains(current, t.Name) {
			all = append(all, t)
		}
	}
	slices.SortStableFunc(all, func(a, b Target) int { return b.Last.Compare(a.Last) })
	all = all[:min(len(all), max(0, mostTargets-len(current)))]
	for _, name := range current {
		all = append(all, Target{Name: name})
	}
	slices.SortFunc(all, func(a, b Target) int { return strings.Compare(a.Name, b.Name) })
	changed, n.Targets = !sameTargets(all, n.Targets), all
	return changed
}

// RecordTargets records the CNAME targets that the holder has found in a failed lookup of the name. A pod's own DNS server may
// still return an address for such a target. The cache lacks that address, so connections to it would bypass the VIP. The agent
// recognizes that response by the target, and keeps the address from the pod.
func (b *Cache) RecordTargets(name string, targets []string, now time.Time) (changed bool) {
	n := b.Names[name]
	return n != nil && !n.HasTargets(targets) && n.setTargets(targets, now)
}

func sameTargets(a, b []Target) bool {
	return slices.EqualFunc(a, b, func(a, b Target) bool { return a.Name == b.Name && a.Current() == b.Current() })
}

// RecordFormerTarget adds addresses to the hostname name. answer is the lookup of a target that has left the hostname's CNAME
// chain. A pod that has cached the old CNAME record still queries that target. The addresses expire like those that DNS has just
// stopped returning.
func (b *Cache) RecordFormerTarget(name string, answer Answer, now time.Time) (changed bool) {
	n := b.Names[name]
	if n == nil {
		return false
	}
	for _, addr := range answer.Addrs {
		// The address is new, or too close to its expiry to give it to a pod.
		if a, known := n.Find(addr); !n.MayOffer(addr, now) {
			if !known {
				a = Address{Addr: addr, Since: now}
			}
			a.Last, changed = now, true
			n.Addresses = append(slices.DeleteFunc(n.Addresses, func(other Address) bool { return other.Addr == addr }), a)
			n.sortAndTrim()
		}
	}
	return changed
}
