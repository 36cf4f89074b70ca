package manifest

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/cluster/objects"
	"github.com/sallyport/sallyport/internal/plainfile"
)

// Load reads files and folders once. What is wrong with single files and objects
// is among the Snapshot's Problems; the error is for paths that cannot be read at all.
func Load(paths ...string) (cluster.Snapshot, error) {
	r, err := load(paths, nil)
	if err != nil {
		return cluster.Snapshot{}, err
	}
	return r.snapshot(), nil
}

// Stdin among the paths of Check is the standard input.
const Stdin = "-"

// Checked is the result of Check.
type Checked struct {
	Problems []cluster.Problem
	Notes    []cluster.Problem // findings that may be intended, or are about input that a release accepted
	Objects  int               // how many objects of our kinds were read
}

// Check reads files and folders once and finds everything that is wrong with the objects in them, alone and in
// combination. Of other programs' objects it checks only the pod templates.
//
// Manifests are often kept apart from the cluster's state. So a missing Node, Namespace or ready pod is reported only
// if the files have at least one of that sort. The same goes for a missing route, unless a plain pod names it. Each
// folder may be for another cluster, so the same object in two folders is not a duplicate.
//
// resolve returns the addresses of a route's host; if it is nil, no names are resolved.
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
}

// Check is like the function Check, and also compares the routes with the gateways.
func (g Gateways) Check(paths []string, stdin io.Reader, resolve func(name string) ([]netip.Addr, error)) (Checked, error) {
	r, err := load(paths, stdin)
	if err != nil {
		return Checked{}, err
	}
	r.perFolder = true
	snap := r.snapshot().WithBlocks(g.Blocks)
	notes := cluster.Notes(snap)
	if resolve != nil {
		notes = append(notes, resolveAll(&snap, resolve)...)
	}
	found := g.build(snap)
	found = append(found, asNotes(cluster.MisplacedVIPs(snap, func(netip.Addr, string) bool { return false }))...)
	found = append(found, possibleOverlaps(snap, found)...)
	answered := slices.ContainsFunc(snap.Services, hasPods)
	ready := slices.ContainsFunc(snap.Services, func(s cluster.Service) bool { return hasPods(s) && !s.Draining })
	apart := func(p cluster.Problem) bool {
		return (p.Reason == cluster.NoReadyPod && !answered) ||
			(p.Reason == cluster.UnknownNode && len(snap.Nodes) == 0) ||
			(p.Reason == cluster.UnknownNamespace && len(snap.Namespaces) == 0)
	}
	found, notes = slices.DeleteFunc(found, apart), slices.DeleteFunc(notes, apart)
	r.locate(found)
	r.locate(notes)
	checked := Checked{Notes: notes, Objects: len(snap.Routes) + len(snap.Pods) + len(snap.Namespaces) + len(snap.Nodes) + len(snap.Services)}
	for _, p := range cluster.SortProblems(r.attributeToWorkloads(found)) {
		if p.Note || (p.Reason == cluster.NoReadyPod && !ready) || r.followsFromRefusal(p) {
			checked.Notes = append(checked.Notes, p)
		} else {
			checked.Problems = append(checked.Problems, p)
		}
	}
	return checked, nil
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
	known := setOf(found)
	overlaps := slices.DeleteFunc(cluster.Overlaps(snap.Routes), func(p cluster.Problem) bool { return known[p] })
	isTemplate := func(p cluster.Pod) bool { return strings.Contains(p.Name, "/") }
	if len(snap.Pods) > 0 && !slices.ContainsFunc(snap.Pods, isTemplate) {
		return asNotes(overlaps)
	}
	return overlaps
}

// followsFromRefusal reports whether the Problem may be about a route or a Namespace that was refused with only a note.
func (s *store) followsFromRefusal(p cluster.Problem) bool {
	kind, missing := map[cluster.Reason]cluster.Kind{cluster.UnknownRoute: cluster.KindRoute, cluster.UnknownNamespace: cluster.KindNamespace}[p.Reason]
	return missing && slices.ContainsFunc(s.sorted, func(f *file) bool {
		return slices.ContainsFunc(f.problems, func(q cluster.Problem) bool { return q.Note && q.Object.Kind == kind })
	})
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

func setOf(found []cluster.Problem) map[cluster.Problem]bool {
	set := make(map[cluster.Problem]bool, len(found))
	for _, p := range found {
		set[p] = true
	}
	return set
}

// loaded is the result of reading files once. It keeps their texts to find the lines of problems.
type loaded struct {
	*store
	texts map[string][]byte
}

func load(paths []string, stdin io.Reader) (loaded, error) {
	r, in := loaded{newStore(), map[string][]byte{}}, objects.NewIntern()
	var errs []error
	put := func(m origin, file string, text []byte) {
		r.texts[file] = text
		r.put(file, parseAs(m, file, text, in))
	}
	one := func(name string, text []byte, err error) {
		if errs = append(errs, err); err == nil {
			put(namedFile, name, text)
		}
	}
	for _, path := range paths {
		if path == Stdin && stdin != nil {
			text, err := plainfile.All(stdin, "standard input", MostFile)
			one("standard input", text, err)
			continue
		}
		path = filepath.Clean(path)
		info, err := os.Stat(path)
		switch {
		case err != nil:
			errs = append(errs, err)
		case !info.IsDir():
			text, err := plainfile.Named(path, MostFile)
			one(path, text, err)
		default:
			files, err := list(path)
			if err == nil && len(files) == 0 {
				err = fmt.Errorf("%s: no .yaml, .yml or .json file in it", path)
			}
			errs = append(errs, err)
			isPatch := patches(files)
			for _, file := range files {
				if isPatch[file] {
					continue
				}
				if text, err := plainfile.Read(file, MostFile); err != nil {
					r.unreadable(file, err)
				} else {
					put(checkedFolder, file, text)
				}
			}
		}
	}
	return r, errors.Join(errs...)
}

// list returns the manifests of a folder and its sub-folders.
func list(dir string) ([]string, error) {
	var files []string
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case path != dir && hidden(d.Name()) && d.IsDir():
			return fs.SkipDir
		case isManifest(d.Name()) && !isDir(path, d):
			files = append(files, path)
		}
		return nil
	})
	return files, err
}

func isDir(path string, d fs.DirEntry) bool {
	if d.Type()&fs.ModeSymlink == 0 {
		return d.IsDir()
	}
	info, err := os.Stat(path)
	return err == nil && info.IsDir()
}

// hidden reports whether the name is one that editors and tools use for themselves: "..data" of a mounted ConfigMap,
// ".routes.yaml.swp" of an editor.
func hidden(name string) bool { return strings.HasPrefix(name, ".") }

func isManifest(name string) bool {
	switch strings.ToLower(filepath.Ext(name)) {
	case ".yaml", ".yml", ".json":
		return !hidden(name)
	}
	return false
}

// locate fills in the file and line of the problems that have none.
func (r loaded) locate(found []cluster.Problem) {
	locations := map[cluster.Object]location{}
	for k, o := range r.locations() {
		locations[k.clusterObject()] = o
	}
	parsed := map[string][]*document{}
	for i := range found {
		p := &found[i]
		o, ok := locations[p.Object]
		if p.File != "" || !ok {
			continue
		}
		p.File, p.Line = o.file, o.line
		if o.line == 0 {
			continue
		}
		if _, ok := parsed[o.file]; !ok {
			parsed[o.file] = split(r.texts[o.file])
		}
		all := parsed[o.file]
		if n, there := slices.BinarySearchFunc(all, o.line, func(d *document, line int) int { return d.line - line }); there {
			p.Line = all[n].lineOf(o.path + p.Field)
		}
	}
}
