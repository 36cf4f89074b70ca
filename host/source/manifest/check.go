package manifest

import (
	"cmp"
	"io"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"

	"github.com/sallyport/sallyport/cluster"
)

// Stdin among the paths of Check is the standard input.
const Stdin = "-"

// Checked is the result of Check.
type Checked struct {
	Problems []cluster.Problem // those of single files and objects come first, because they cause others
	Notes    []cluster.Problem // findings that may be intended, or rest on an assumption
	Objects  int               // how many objects of our kinds were read
}

// Check reads files and directories once, and finds everything that is wrong with the objects in them, alone and in
// combination. Of other software's objects it checks only the pod templates.
//
// A directory that directly contains a file with a Node is treated as a --source directory, and is checked as agents and
// gateways would. Other manifests are often only part of the cluster's state. For them, a missing Node, Namespace or ready
// pod is reported only if the files have at least one of that kind. The same goes for a missing route, unless a plain pod
// names it. Each of their directories may be for another cluster, so the same object in two directories is not a duplicate.
//
// resolve returns the addresses of a route's hostname. If it is nil, no hostnames are resolved.
func Check(paths []string, stdin io.Reader, resolve func(name string) ([]netip.Addr, error)) (Checked, error) {
	return Gateways{}.Check(paths, stdin, resolve)
}

// Gateways is what is known of the gateways that the manifests are for.
type Gateways struct {
	VIPs   []netip.Addr // nil if they are not known
	Blocks cluster.Blocks
	// Fit returns an error if there are more VIPs than fwmarks. It may be nil.
	Fit func(vips []netip.Addr) error
	// Assumed means that the user has not stated VIPs and Fit for these manifests. Findings that depend on them are notes.
	Assumed bool
	// TunnelPort and NamesPort are Sallyport's own ports on a VIP, which callbacks cannot use. Findings about them are always
	// notes.
	TunnelPort, NamesPort uint16
}

// Check is like the function Check, and also compares the routes with the gateways.
func (g Gateways) Check(paths []string, stdin io.Reader, resolve func(name string) ([]netip.Addr, error)) (Checked, error) {
	r, err := load(paths, stdin)
	if err != nil {
		return Checked{}, err
	}
	r.clusterOf = func(file string) string { return cmp.Or(r.sources[file], filepath.Dir(file)) }
	snap := r.snapshot().WithBlocks(g.Blocks)
	overLimit := cluster.TooManyWildcards(snap)
	notes := except(cluster.Notes(snap), overLimit)
	if resolve != nil {
		notes = append(notes, resolveAll(&snap, resolve)...)
	}
	causes := snap.Problems
	snap.Problems = nil
	found := slices.Concat(g.build(snap), overLimit, r.misplacedVIPs(snap))
	found = append(found, possibleOverlaps(snap, found)...)
	// The same object in two directories is worth a note only if the files may be one source directory.
	if len(snap.Nodes) == 0 || len(r.sources) > 0 {
		causes = slices.DeleteFunc(causes, func(p cluster.Problem) bool { return p.Note && p.Reason == cluster.Duplicate })
	}
	if len(r.sources) == 0 {
		found = withoutAbsentKinds(found, snap)
		notes = withoutAbsentKinds(notes, snap)
	}
	r.locate(found)
	found = r.attributeToWorkloads(found)
	checked := Checked{Notes: notes, Objects: len(snap.Routes) + len(snap.Pods) + len(snap.Namespaces) + len(snap.Nodes) + len(snap.Services)}
	r.locate(checked.Notes)
	r.locate(causes)
	for _, p := range slices.Concat(endpointSlicesLast(cluster.SortProblems(causes)), cluster.SortProblems(found)) {
		if p.Note {
			checked.Notes = append(checked.Notes, p)
		} else {
			checked.Problems = append(checked.Problems, p)
		}
	}
	return checked, nil
}

// endpointSlicesLast puts the problems of EndpointSlices last, because a mistake in a Service's ports causes them too.
func endpointSlicesLast(found []cluster.Problem) []cluster.Problem {
	var first, last []cluster.Problem
	for _, p := range found {
		if p.Object.Kind == "EndpointSlice" {
			last = append(last, p)
		} else {
			first = append(first, p)
		}
	}
	return append(first, last...)
}

// withoutAbsentKinds drops the problems about a missing object if the manifests have none of its sort.
func withoutAbsentKinds(found []cluster.Problem, snap cluster.Snapshot) []cluster.Problem {
	answered := slices.ContainsFunc(snap.Services, hasPods)
	return slices.DeleteFunc(found, func(p cluster.Problem) bool {
		return (p.Reason == cluster.NoReadyPod && !answered) ||
			(p.Reason == cluster.UnknownNode && len(snap.Nodes) == 0) ||
			(p.Reason == cluster.UnknownNamespace && len(snap.Namespaces) == 0)
	})
}

// misplacedVIPs returns the Problems of VIPs that belong to a Node. A cloud provider lists a held VIP among a Node's
// addresses, so outside a source directory a VIP beside another address of its family is only a note.
func (r loaded) misplacedVIPs(snap cluster.Snapshot) []cluster.Problem {
	all := cluster.MisplacedVIPs(snap, func(netip.Addr, string) bool { return false })
	certain := cluster.MisplacedVIPs(snap, func(vip netip.Addr, node string) bool {
		return len(r.sources) == 0 && slices.ContainsFunc(snap.Nodes, func(n cluster.Node) bool {
			return n.Name == node && slices.ContainsFunc(n.Addrs, func(a netip.Addr) bool { return a != vip && a.Is6() == vip.Is6() })
		})
	})
	return append(certain, asNotes(except(all, certain))...)
}

// build returns the Problems of the Snapshot on these gateways.
func (g Gateways) build(snap cluster.Snapshot) []cluster.Problem {
	plan, found := cluster.Build(snap, g.VIPs)
	if g.Assumed && g.VIPs != nil {
		certain := setOf(Gateways{}.build(snap))
		for i, p := range found {
			found[i].Note = p.Note || !certain[p]
		}
	}
	found = append(found, asNotes(plan.ReserveGatewayPorts(g.TunnelPort, g.NamesPort))...)
	if g.Fit == nil {
		return found
	}
	_, unmarked := plan.FitVIPs(g.VIPs, g.Fit)
	if g.Assumed {
		unmarked = asNotes(unmarked)
	}
	return append(found, unmarked...)
}

// possibleOverlaps returns the overlaps that are not among found, if there are no running pods to show which routes
// are used together. They are notes if the manifests list their pods, and none of these has both routes.
func possibleOverlaps(snap cluster.Snapshot, found []cluster.Problem) []cluster.Problem {
	if slices.ContainsFunc(snap.Pods, func(p cluster.Pod) bool { return len(p.Addrs) > 0 }) {
		return nil
	}
	overlaps := except(cluster.Overlaps(snap.Routes), found)
	isTemplate := func(p cluster.Pod) bool { return strings.Contains(p.Name, "/") }
	if len(snap.Pods) > 0 && !slices.ContainsFunc(snap.Pods, isTemplate) {
		return asNotes(overlaps)
	}
	return overlaps
}

func hasPods(s cluster.Service) bool {
	return slices.ContainsFunc(s.Ports, func(p cluster.ServicePort) bool { return len(p.Pods) > 0 })
}

func asNotes(found []cluster.Problem) []cluster.Problem {
	for i := range found {
		found[i].Note = true
	}
	return found
}

// except removes the others from found.
func except(found, others []cluster.Problem) []cluster.Problem {
	known := setOf(others)
	return slices.DeleteFunc(found, func(p cluster.Problem) bool { return known[p] })
}

func setOf(found []cluster.Problem) map[cluster.Problem]bool {
	set := make(map[cluster.Problem]bool, len(found))
	for _, p := range found {
		set[p] = true
	}
	return set
}
