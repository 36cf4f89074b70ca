// Package preview tells what a change of the cluster's objects does to the pods' new connections. It builds the plan before and
// after the change, and compares the *outcome* of every destination for every pod: the node's IP, an egress IP, or a block.
// It describes the state after the change has settled. It is pure.
package preview

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/internal/inet"
)

// Result is the difference that a change makes.
type Result struct {
	// Pods are grouped by equal changes.
	Pods []Group `json:"pods"`
	// Exclusive has the destinations that exclusive routes take from all pods without a route to them.
	Exclusive []Change `json:"exclusive"`
	// Problems are those that the change would add.
	Problems []cluster.Problem `json:"problems"`
	// UnresolvedHosts are the changed hostnames and wildcards without a known address. They count as overlapping only each other
	// and the widest CIDRs.
	UnresolvedHosts []string `json:"unresolvedHosts"`
}

// Group is some pods whose connections change in the same way.
type Group struct {
	Pods    []string `json:"names"` // NAMESPACE/NAME
	Changes []Change `json:"changes"`
}

// Harmful reports whether a pod loses or changes an egress IP, or becomes blocked.
func (r Result) Harmful() bool {
	return slices.ContainsFunc(r.Pods, func(g Group) bool {
		return slices.ContainsFunc(g.Changes, func(c Change) bool { return c.Effect != Gains && c.Effect != Unblocked })
	})
}

// side is the cluster before or after the change.
type side struct {
	plans     map[inet.Family]cluster.Plan // by whether it is of IPv6
	problems  []cluster.Problem
	vips      []netip.Addr   // that the gateways have; nil if unknown
	pods      map[string]pod // by NAMESPACE/NAME
	exclusive map[inet.Family][]rule
}

// pod is what decides the outcomes of one pod.
type pod struct {
	cluster.PlannedPod
	routeless bool
}

func nameOf(p *cluster.Pod) string { return p.Namespace + "/" + p.Name }

func sideOf(s cluster.Snapshot, vips []netip.Addr) *side {
	plan, problems := cluster.Build(s, vips)
	d := &side{
		plans:    map[inet.Family]cluster.Plan{inet.IPv4: plan.Of(inet.IPv4), inet.IPv6: plan.Of(inet.IPv6)},
		problems: problems, vips: vips,
		pods: make(map[string]pod, len(s.Pods)), exclusive: map[inet.Family][]rule{},
	}
	zones := map[string]string{}
	for _, n := range s.Nodes {
		zones[n.Name] = n.Zone
	}
	for i, routes := range s.RoutesOfPods() {
		p := &s.Pods[i]
		planned := cluster.PlannedPod{Namespace: p.Namespace, Name: p.Name, Zone: zones[p.Node], Routes: routes}
		d.pods[nameOf(p)] = pod{PlannedPod: planned}
	}
	for _, p := range cluster.RoutelessPods(s.Pods, problems) {
		d.pods[nameOf(p)] = pod{d.pods[nameOf(p)].PlannedPod, true}
	}
	for family, plan := range d.plans {
		d.exclusive[family] = exclusiveRules(plan)
	}
	return d
}

// Compare returns what changes between two states of a cluster. vips are those of the gateways, or nil if they are unknown. A pod
// that only after has counts as having had no route. Both states must have the same Names.
func Compare(before, after cluster.Snapshot, vips []netip.Addr) Result {
	names := withPlaceholders(after.Names, slices.Concat(before.Routes, after.Routes))
	before.Names = names.Names
	after.Names = names.Names
	c := comparison{sideOf(before, vips), sideOf(after, vips), names, map[string][]Change{}}
	r := Result{Pods: []Group{}, Exclusive: []Change{}, UnresolvedHosts: []string{}}
	r.Problems = newProblems(c.before.problems, c.after.problems)

	used := familiesOf(cluster.AddrsOf(after.Pods), []inet.Family{inet.IPv4})
	groups := map[string]int{} // by the text of their changes
	for i := range after.Pods {
		p := &after.Pods[i]
		if p.Ended || p.HostNetwork {
			continue
		}
		var changes []Change
		for _, family := range familiesOf(p.Addrs, used) {
			changes = append(changes, c.changes(c.before.pods[nameOf(p)], c.after.pods[nameOf(p)], family)...)
		}
		if len(changes) == 0 {
			continue
		}
		key := fmt.Sprint(changes)
		if _, known := groups[key]; !known {
			groups[key] = len(r.Pods)
			r.Pods = append(r.Pods, Group{Changes: changes})
		}
		r.Pods[groups[key]].Pods = append(r.Pods[groups[key]].Pods, nameOf(p))
	}
	for _, g := range r.Pods {
		slices.Sort(g.Pods)
		for _, change := range g.Changes {
			if change.Host != "" && !change.First.IsValid() {
				r.UnresolvedHosts = append(r.UnresolvedHosts, change.Host)
			}
		}
	}
	slices.SortFunc(r.Pods, func(a, b Group) int { return strings.Compare(a.Pods[0], b.Pods[0]) })
	slices.Sort(r.UnresolvedHosts)
	r.UnresolvedHosts = slices.Compact(r.UnresolvedHosts)
	for _, change := range slices.Concat(c.changes(pod{}, pod{}, inet.IPv4), c.changes(pod{}, pod{}, inet.IPv6)) {
		if change.Effect == Blocked {
			r.Exclusive = append(r.Exclusive, change)
		}
	}
	return r
}

// familiesOf returns the families of the addresses, or otherwise if there is no address.
func familiesOf(addrs []netip.Addr, otherwise []inet.Family) (families []inet.Family) {
	for _, family := range inet.Families {
		if slices.ContainsFunc(addrs, family.Has) {
			families = append(families, family)
		}
	}
	if families == nil {
		return otherwise
	}
	return families
}

func newProblems(before, after []cluster.Problem) []cluster.Problem {
	identity := func(p cluster.Problem) string { return fmt.Sprint(p.Object, p.Field, p.Code) }
	old := map[string]bool{}
	for _, p := range before {
		old[identity(p)] = true
	}
	return slices.DeleteFunc(append([]cluster.Problem{}, after...), func(p cluster.Problem) bool { return old[identity(p)] })
}

// names are the addresses of the hostnames, with a placeholder for each hostname and wildcard whose addresses are unknown.
type names struct {
	cluster.Names
	byAddr map[netip.Addr]string
}

// The placeholders are public addresses that no partner has (RFC 1112 and RFC 9637).
var placeholders = []netip.Prefix{netip.MustParsePrefix("250.0.0.0/8"), netip.MustParsePrefix("3fff:fff::/32")}

func isPlaceholder(a netip.Addr) bool {
	return placeholders[0].Contains(a) || placeholders[1].Contains(a)
}

func withPlaceholders(known cluster.Names, routes []cluster.Route) names {
	all := map[string][]netip.Addr{}
	n := names{cluster.Names{{}: all}, map[netip.Addr]string{}}
	for _, ofVIP := range known {
		for host, addrs := range ofVIP {
			all[host] = append(all[host], addrs...)
			for _, a := range addrs {
				n.byAddr[a] = min(cmp.Or(n.byAddr[a], host), host)
			}
		}
	}
	next := []netip.Addr{placeholders[0].Addr(), placeholders[1].Addr()}
	for _, r := range routes {
		for _, d := range r.Destinations {
			// A wildcard is also a name that it matches. The name of "**" has two labels, so that "*" does not match it.
			name := strings.Replace(d.Host, "**.", "*.*.", 1)
			if name == "" || len(all[name]) > 0 {
				continue
			}
			for i := range next {
				next[i] = next[i].Next()
				all[name] = append(all[name], next[i])
				n.byAddr[next[i]] = d.Host
			}
		}
	}
	return n
}
