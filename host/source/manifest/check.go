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

// Stdin is the path that makes Check read the standard input.
const Stdin = "-"

// Checked is the result of Check.
type Checked struct {
	Problems []cluster.Problem // those of single files and objects come first, because they cause others
	Notes    []cluster.Problem // findings that may be intended, or rest on an assumption
	Objects  int               // how many objects of our kinds were read
}

// Gateways is what is known of the gateways that the manifests are for.
type Gateways struct {
	VIPs   []netip.Addr   // nil if they are not known
	Blocks cluster.Blocks // each VIP's CIDR of further egress IPs
	// CheckVIPCount returns an error if there are too few fwmarks to give each VIP its own. It may be nil.
	CheckVIPCount func(vips []netip.Addr) error
	// Guessed means that VIPs and CheckVIPCount are assumptions, which the user has not stated. Findings that depend on them are
	// notes.
	Guessed bool
	// TunnelPort and NamesPort are Sallyport's own ports on a VIP, which callbacks (inbound connections to a VIP) cannot use.
	// Agents ask the holder at NamesPort for the addresses of FQDN destinations. Findings about these ports are always notes.
	TunnelPort, NamesPort uint16
}

// Check reads files and directories once, and finds everything that is wrong with the objects in them, alone and in
// combination. Of other software's objects it checks only the pod templates. It also compares the routes with the gateways.
//
// How strict Check is depends on the directory. One that directly contains a file with a Node is taken for a --source directory,
// from which agents and gateways read the whole cluster state. It is checked as they would check it.
//
// Other manifests are often only part of a cluster's state, so Check is more lenient:
//
//   - A missing Node, Namespace or ready pod is reported only if the files have at least one of that kind.
//   - A missing route is reported only if the files have a route, or if a Pod object names it, rather than a pod template.
//   - The same object in two directories is not a duplicate, because each directory may be for another cluster.
//
// resolve returns the addresses of a route's hostname. If it is nil, no hostnames are resolved.
func (g Gateways) Check(paths []string, stdin io.Reader, resolve func(name string) ([]netip.Addr, error)) (Checked, error) {
	r, err := load(paths, stdin)
	if err != nil {
		return Checked{}, err
	}
	// clusterOf says which cluster a file is for: two objects of one name are duplicates only within a cluster. r.sources maps
	// each file of a --source directory to that directory, and is empty if there is none.
	r.clusterOf = func(file string) string { return cmp.Or(r.sources[file], filepath.Dir(file)) }
	snap := r.snapshot().WithBlocks(g.Blocks)
	wildcardProblems := cluster.TooManyWildcards(snap)
	notes := except(cluster.Notes(snap), wildcardProblems)
	if resolve != nil {
		notes = append(notes, resolveAll(&snap, resolve)...)
	}
	// The problems of single files and objects are kept apart, so that they can be listed first.
	readProblems := snap.Problems
	snap.Problems = nil
	found := slices.Concat(g.buildProblems(snap), wildcardProblems, r.misplacedVIPs(snap))
	found = append(found, possibleOverlaps(snap, found)...)
	// If two directories have the same object, readProblems has a note. Drop that note if the files have no Node, or if one
	// directory is a --source directory by itself. Otherwise the user may mean the directories as parts of one --source
	// directory.
	if len(snap.Nodes) == 0 || len(r.sources) > 0 {
		readProblems = slices.DeleteFunc(readProblems, func(p cluster.Problem) bool { return p.Note && p.Reason == cluster.Duplicate })
	}
	if len(r.sources) == 0 {
		found = withoutAbsentKinds(found, snap)
		notes = withoutAbsentKinds(notes, snap)
	}
	// Add each problem's file and line. Report a pod template's problems for its workload, such as a Deployment.
	r.locate(found)
	found = r.attributeToWorkloads(found)
	checked := Checked{Notes: notes, Objects: len(snap.Routes) + len(snap.Pods) + len(snap.Namespaces) + len(snap.Nodes) + len(snap.Services)}
	r.locate(checked.Notes)
	r.locate(readProblems)
	r.excuseUnbuilt(readProblems)
	r.excuseUnbuilt(found)
	unbuilt := r.unbuilt()
	checked.Problems = slices.DeleteFunc(slices.Clone(unbuilt), func(p cluster.Problem) bool { return p.Note })
	checked.Notes = append(except(unbuilt, checked.Problems), checked.Notes...)
	for _, p := range slices.Concat(endpointSlicesLast(cluster.SortProblems(readProblems)), cluster.SortProblems(found)) {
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

// withoutAbsentKinds drops the problems about a missing object if the manifests have no object of that kind.
func withoutAbsentKinds(found []cluster.Problem, snap cluster.Snapshot) []cluster.Problem {
	hasReadyPod := slices.ContainsFunc(snap.Services, hasPods)
	return slices.DeleteFunc(found, func(p cluster.Problem) bool {
		return (p.Reason == cluster.NoReadyPod && !hasReadyPod) ||
			(p.Reason == cluster.UnknownNode && len(snap.Nodes) == 0) ||
			(p.Reason == cluster.UnknownNamespace && len(snap.Namespaces) == 0)
	})
}

// misplacedVIPs returns the Problems of VIPs that are a Node's address or lie in a pod CIDR.
//
// One case is only a note: the Node also has another address of the VIP's family. A cloud provider lists a held VIP among the
// Node's addresses, which is harmless, and the manifests may have been exported from such a cluster. In a --source directory,
// that case is a problem too.
func (r loaded) misplacedVIPs(snap cluster.Snapshot) []cluster.Problem {
	// The function argument excuses a VIP that a Node lists. The first call excuses none, and the second the case above.
	all := cluster.MisplacedVIPs(snap, func(netip.Addr, string) bool { return false })
	definiteProblems := cluster.MisplacedVIPs(snap, func(vip netip.Addr, node string) bool {
		return len(r.sources) == 0 && slices.ContainsFunc(snap.Nodes, func(n cluster.Node) bool {
			return n.Name == node && slices.ContainsFunc(n.Addrs, func(a netip.Addr) bool { return a != vip && a.Is6() == vip.Is6() })
		})
	})
	return append(definiteProblems, asNotes(except(all, definiteProblems))...)
}

// buildProblems returns the Problems that these gateways would find in the Snapshot.
func (g Gateways) buildProblems(snap cluster.Snapshot) []cluster.Problem {
	plan, found := cluster.Build(snap, g.VIPs)
	if g.Guessed && g.VIPs != nil {
		// A problem that disappears without the guessed VIPs is only a note.
		definiteProblems := setOf(Gateways{}.buildProblems(snap))
		for i, p := range found {
			found[i].Note = p.Note || !definiteProblems[p]
		}
	}
	found = append(found, asNotes(plan.ReserveGatewayPorts(g.TunnelPort, g.NamesPort))...)
	if g.CheckVIPCount == nil {
		return found
	}
	_, withoutFwmark := plan.FitVIPs(g.VIPs, g.CheckVIPCount) // the problems of the VIPs for which no fwmark is left
	if g.Guessed {
		withoutFwmark = asNotes(withoutFwmark)
	}
	return append(found, withoutFwmark...)
}

// possibleOverlaps reports routes with overlapping destinations that no pod in the manifests uses together. An overlap matters
// only to a pod that has both routes, and found already has those cases. The result depends on the pods in the manifests:
//
//   - If a pod has an address, the manifests show running pods, and so which routes are really used together. Nothing is
//     returned.
//   - If there are Pods but no pod templates, the overlaps are notes.
//   - Otherwise the overlaps are problems.
func possibleOverlaps(snap cluster.Snapshot, found []cluster.Problem) []cluster.Problem {
	if slices.ContainsFunc(snap.Pods, func(p cluster.Pod) bool { return len(p.Addrs) > 0 }) {
		return nil
	}
	overlaps := except(cluster.Overlaps(snap.Routes), found)
	// Only a workload's pod template has a slash in its name.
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
