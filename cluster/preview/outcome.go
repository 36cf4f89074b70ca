package preview

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/internal/netfilter"
)

// Outcome is what happens to a new connection. The zero value means that it uses the node's IP.
type Outcome struct {
	VIP     netip.Addr `json:"vip,omitzero"`      // the source that the partner sees
	Route   string     `json:"route,omitempty"`   // that steers or blocks it
	Blocked string     `json:"blocked,omitempty"` // why
}

func (o Outcome) String() string {
	switch {
	case o.Blocked != "":
		return "blocked (" + o.Blocked + ")"
	case o.VIP.IsValid():
		return fmt.Sprintf("%s (route %s)", o.VIP, o.Route)
	}
	return "the node's IP"
}

// Effect classifies a change of an Outcome.
type Effect string

// The effects.
const (
	Gains     Effect = "gains"     // a VIP, in place of the node's IP or of a block
	Loses     Effect = "loses"     // its VIP, and uses the node's IP
	Changes   Effect = "changes"   // from one VIP to another
	Blocked   Effect = "blocked"   // from a VIP or from the node's IP
	Unblocked Effect = "unblocked" // and uses the node's IP
)

// effectOf returns "" if the partner notices no difference, as when a route is renamed.
func effectOf(before, after Outcome) Effect {
	switch {
	case before.VIP == after.VIP && (before.Blocked == "") == (after.Blocked == ""):
		return ""
	case after.Blocked != "":
		return Blocked
	case before.VIP.IsValid() && after.VIP.IsValid():
		return Changes
	case after.VIP.IsValid():
		return Gains
	case before.VIP.IsValid():
		return Loses
	}
	return Unblocked
}

// rule gives some destinations an outcome. Of a pod's rules, the lowest tier wins, and within a tier the routes' precedence.
type rule struct {
	Outcome
	destinations []cluster.Destination
	tier         uint8
}

// The tiers follow the order of cluster.NodeView.Holds. A route's implied destinations take the tier after routeTier.
const (
	routeTier     = 0
	exclusiveTier = 2
	routelessTier = 3
)

func exclusiveRules(plan cluster.Plan) (rules []rule) {
	for _, r := range plan.Routes {
		if r.Exclusive {
			listed := slices.DeleteFunc(slices.Clone(r.Destinations), cluster.Destination.Implied)
			rules = append(rules, rule{Outcome{Route: r.Name, Blocked: "route " + r.Name + " is exclusive"}, listed, exclusiveTier})
		}
	}
	return rules
}

// ownRules returns the pod's rules in one address family, without those of exclusive routes, which all pods share.
func (s *side) ownRules(p pod, family inet.Family) (rules []rule) {
	for _, i := range p.Routes {
		r := s.plans[family].Routes[i]
		o := Outcome{Route: r.Name}
		switch vip := r.VIPFor(p.PlannedPod); {
		case !vip.IsValid():
			o.Blocked = "route " + r.Name + " has no VIP of this address family"
		case s.vips != nil && !slices.Contains(s.vips, vip):
			o.Blocked = fmt.Sprintf("no gateway has the VIP %s of route %s", vip, r.Name)
		default:
			o.VIP = r.Sources.Of(vip)
		}
		rules = append(rules, rule{o, r.Destinations, routeTier})
	}
	if p.routeless {
		everything := []cluster.Destination{{CIDR: netip.PrefixFrom(netip.IPv4Unspecified(), 0)}}
		if family == inet.IPv6 {
			everything[0].CIDR = netip.PrefixFrom(netip.IPv6Unspecified(), 0)
		}
		rules = append(rules, rule{Outcome{Blocked: "the annotation names a route that the pod cannot use"}, everything, routelessTier})
	}
	return rules
}

// table has a pod's outcomes as disjoint boxes, sorted by address. A box's value is its rule's index plus one.
type table struct {
	rules []rule
	boxes []netfilter.Box
}

func tableOf(rules []rule) table {
	var all []netfilter.Target
	for i, r := range rules {
		for _, t := range cluster.Targets(r.destinations, uint32(i)+1) {
			t.Tier += r.tier
			all = append(all, t)
		}
	}
	return table{rules, netfilter.Flatten(all)}
}

// at returns the part of the table that has the address.
func (t table) at(addr netip.Addr) table {
	first, _ := slices.BinarySearchFunc(t.boxes, addr, func(b netfilter.Box, a netip.Addr) int { return b.Last.Compare(a) })
	end := first
	for end < len(t.boxes) && !addr.Less(t.boxes[end].First) {
		end++
	}
	return table{t.rules, t.boxes[first:end]}
}

// outcome looks a port up in the table of one address.
func (t table) outcome(protocol cluster.Protocol, port uint16) Outcome {
	for _, b := range t.boxes {
		if b.HasPort(uint8(protocol), port) {
			return t.rules[b.Value-1].Outcome
		}
	}
	return Outcome{}
}
