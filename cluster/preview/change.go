package preview

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/internal/netfilter"
)

// Change is a range of destinations whose outcome changes. The cluster's own addresses are never a part of it.
type Change struct {
	Effect Effect `json:"effect"`
	// First and Last are zero for a Host whose addresses are unknown.
	First netip.Addr `json:"first,omitzero"`
	Last  netip.Addr `json:"last,omitzero"`
	Host  string     `json:"host,omitempty"`
	// Without Ports, the change is of all protocols and ports but ExceptPorts.
	Ports       Ports   `json:"ports,omitempty"`
	ExceptPorts Ports   `json:"exceptPorts,omitempty"`
	Before      Outcome `json:"before"`
	After       Outcome `json:"after"`
}

// Ports are sorted ranges. In JSON, they are text such as "443/tcp, 8000-8100/udp".
type Ports []cluster.Port

func (all Ports) String() string {
	texts := make([]string, len(all))
	for i, p := range all {
		texts[i] = p.String()
	}
	return strings.Join(texts, ", ")
}

// MarshalText implements encoding.TextMarshaler.
func (all Ports) MarshalText() ([]byte, error) { return []byte(all.String()), nil }

func (all Ports) has(packet cluster.Packet) bool {
	return slices.ContainsFunc(all, func(p cluster.Port) bool {
		return p.Protocol == packet.Protocol && p.First <= packet.Port && packet.Port <= p.Last
	})
}

// with appends a range, and joins it with an adjacent one.
func (all Ports) with(p cluster.Port) Ports {
	if n := len(all) - 1; n >= 0 && all[n].Protocol == p.Protocol && all[n].Last+1 == p.First {
		all[n].Last = p.Last
		return all
	}
	return append(all, p)
}

// Covers reports whether the change applies to the packet.
func (c Change) Covers(p cluster.Packet) bool {
	hasAddr := !p.Dst.Less(c.First) && !c.Last.Less(p.Dst)
	hasPort := (c.Ports == nil || c.Ports.has(p)) && !c.ExceptPorts.has(p)
	return hasAddr && hasPort
}

// Destination describes the addresses and ports.
func (c Change) Destination() string {
	text := c.First.String() + "-" + c.Last.String()
	for bits := range c.First.BitLen() + 1 {
		if p := netip.PrefixFrom(c.First, bits); p == p.Masked() && netfilter.LastOf(p) == c.Last {
			text = p.String()
		}
	}
	switch {
	case !c.First.IsValid():
		text = c.Host
	case c.Host != "":
		text = fmt.Sprintf("%s (%s)", c.Host, c.First)
	}
	switch {
	case c.Ports != nil:
		return fmt.Sprintf("%s on %s", text, c.Ports)
	case c.ExceptPorts != nil:
		return fmt.Sprintf("%s except on %s", text, c.ExceptPorts)
	}
	return text
}

func (c Change) String() string {
	return fmt.Sprintf("%s: %s -> %s", c.Destination(), c.Before, c.After)
}

// comparison compares the two sides of a change.
type comparison struct {
	before, after *side
	names         names
	known         map[string][]Change // by the pod's outcomes on both sides, because most pods are alike
}

// changes returns the changes of one pod in one address family, sorted by address.
func (c comparison) changes(before, after pod, family inet.Family) []Change {
	old, next := c.before.ownRules(before, family), c.after.ownRules(after, family)
	key := fmt.Sprint(family, outcomesOf(old), outcomesOf(next))
	changes, known := c.known[key]
	if !known {
		oldTable := tableOf(append(old, c.before.exclusive[family]...))
		nextTable := tableOf(append(next, c.after.exclusive[family]...))
		changes = c.differences(oldTable, nextTable, family)
		c.known[key] = changes
	}
	return changes
}

func outcomesOf(rules []rule) (outcomes []Outcome) {
	for _, r := range rules {
		outcomes = append(outcomes, r.Outcome)
	}
	return outcomes
}

// differences cuts the addresses into ranges in which neither table changes, and compares the tables in each.
func (c comparison) differences(before, after table, family inet.Family) (all []Change) {
	var starts []netip.Addr
	var end netip.Addr
	for _, b := range slices.Concat(before.boxes, after.boxes) {
		starts = append(starts, b.First, b.Last.Next())
		end = netfilter.LastOf(netip.PrefixFrom(b.Last, 0))
	}
	hosts := map[netip.Addr]string{}
	for _, r := range slices.Concat(before.rules, after.rules) {
		for _, d := range r.destinations {
			if a := d.CIDR.Addr(); d.Host != "" {
				hosts[a] = c.names.byAddr[a]
				starts = append(starts, a, a.Next())
			}
		}
	}
	starts = slices.DeleteFunc(cluster.SortedAddrs(starts), func(a netip.Addr) bool { return !a.IsValid() })

	var previous []int // the changes of the previous range, as indexes into all
	for i, first := range starts {
		last := end
		if i+1 < len(starts) {
			last = starts[i+1].Prev()
		}
		changes := differencesAt(before.at(first), after.at(first))
		if hosts[first] != "" && isPlaceholder(first) { // it does not interrupt the range around it
			for _, change := range changes {
				change.Host = hosts[first]
				all = append(all, change)
			}
			continue
		}
		var current []int
		for _, change := range changes {
			if c.isOwn(first, last, family) {
				break
			}
			change.First, change.Last, change.Host = first, last, hosts[first]
			if k := slices.IndexFunc(previous, func(k int) bool { return all[k].continuesWith(change) }); k >= 0 {
				all[previous[k]].Last = last
				current = append(current, previous[k])
				continue
			}
			current = append(current, len(all))
			all = append(all, change)
		}
		previous = current
	}
	return all
}

// isOwn reports whether the range has only addresses of the cluster, which no route matches.
func (c comparison) isOwn(first, last netip.Addr, family inet.Family) bool {
	covers := func(p netip.Prefix) bool { return p.Contains(first) && p.Contains(last) }
	return slices.ContainsFunc(c.after.plans[family].Excluded, covers)
}

func (c Change) continuesWith(next Change) bool {
	sameOutcomes := c.Before == next.Before && c.After == next.After
	samePorts := slices.Equal(c.Ports, next.Ports) && slices.Equal(c.ExceptPorts, next.ExceptPorts)
	return cmp.Or(c.Host, next.Host) == "" && sameOutcomes && samePorts
}

// differencesAt compares the tables of one address. The caller adds the address to the changes.
func differencesAt(before, after table) (changes []Change) {
	cuts := []int{0, 1 << 16}
	for _, b := range slices.Concat(before.boxes, after.boxes) {
		cuts = append(cuts, int(b.Ports.First), int(b.Ports.Last)+1)
	}
	slices.Sort(cuts)
	cuts = slices.Compact(cuts)
	changeOf := func(p cluster.Port) Change {
		c := Change{Before: before.outcome(p.Protocol, p.First), After: after.outcome(p.Protocol, p.First)}
		c.Effect = effectOf(c.Before, c.After)
		return c
	}
	// The first change is that of the protocols without ports. It stands for all ports that change in the same way.
	changes = []Change{changeOf(cluster.Port{})}
	for _, protocol := range []cluster.Protocol{cluster.TCP, cluster.UDP, cluster.SCTP} {
		for i := range len(cuts) - 1 {
			ports := cluster.Port{Protocol: protocol, First: uint16(cuts[i]), Last: uint16(cuts[i+1] - 1)}
			change := changeOf(ports)
			k := slices.IndexFunc(changes, func(c Change) bool { return c.Before == change.Before && c.After == change.After })
			if k < 0 {
				k = len(changes)
				changes = append(changes, change)
			}
			if k > 0 {
				changes[k].Ports = changes[k].Ports.with(ports)
				changes[0].ExceptPorts = changes[0].ExceptPorts.with(ports)
			}
		}
	}
	return slices.DeleteFunc(changes, func(c Change) bool { return c.Effect == "" })
}
