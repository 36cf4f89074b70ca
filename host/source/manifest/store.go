package manifest

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/source/objects"
)

// store holds the objects of every file. For a broken file it keeps the last valid ones.
type store struct {
	files      map[string]*file
	sorted     []*file     // by path
	copies     map[key]int // how many objects have the key
	duplicates int         // how many keys have more than one object
	// clusterOf returns the cluster that a file is assumed to be for. `sallyport check` sets it, because it may read the
	// manifests of several clusters at once. If it is nil, all files are for one cluster.
	clusterOf func(path string) string
}

// file is the contents of the file at path.
type file struct {
	path string
	contents
}

// location is where an object was read.
type location struct {
	file string
	line int
	path string // inside the YAML document: "", or such as "items[3]." in a List
}

func newStore() *store {
	return &store{files: map[string]*file{}, copies: map[key]int{}}
}

// put replaces a file's contents. A mistake in the file must not remove an object, so an object that cannot be used keeps its
// earlier version. c.refused has the keys of those objects. If the text is too broken to tell which object it was, c.refused has
// the zero key. Every earlier object that c lacks then stays.
func (s *store) put(path string, c contents) {
	f, existed := s.files[path]
	if !existed {
		f = &file{path: path}
		s.files[path] = f
		at, _ := s.find(path)
		s.sorted = slices.Insert(s.sorted, at, f)
	}
	before := f.contents
	if c.blank && len(before.objects) > 0 {
		c.refused = []key{{}}
		c.problems = append(c.problems, cluster.FileUnreadable.On(cluster.Object{Name: path},
			"the file is empty, and may be in the middle of a write: its last valid content stays in effect; "+
				"delete the file to remove its objects").In(path, 0))
	}
	if len(c.refused) > 0 {
		earlier := stillInEffect(before.objects, c)
		c.objects, c.problems = append(c.objects, earlier...), warnStillInEffect(c.problems, earlier)
	}
	// c.invalid has the readable parts of refused routes, whose pods must fail closed. If the new text has none, but has a part
	// that could be any object (the zero key), keep the earlier ones.
	if c.invalid == nil && slices.Contains(c.refused, key{}) {
		c.invalid = before.invalid
	}
	s.count(before.objects, -1)
	s.count(c.objects, 1)
	f.contents = c
}

func (s *store) find(path string) (at int, found bool) {
	return slices.BinarySearchFunc(s.sorted, path, func(f *file, path string) int { return strings.Compare(f.path, path) })
}

// count adds by, 1 or -1, to the number of copies of each object.
func (s *store) count(objects []object, by int) {
	for _, o := range objects {
		before := s.copies[o.key]
		now := before + by
		if s.copies[o.key] = now; now == 0 {
			delete(s.copies, o.key)
		}
		switch {
		case before == 1 && now == 2:
			s.duplicates++
		case before == 2 && now == 1:
			s.duplicates--
		}
	}
}

// unreadable records that a file cannot be read, and keeps its objects.
func (s *store) unreadable(path string, err error) {
	message := fmt.Sprintf("%v: correct that, or delete it", err)
	if f := s.files[path]; f != nil && len(f.objects) > 0 {
		message += fmt.Sprintf("; its last valid content (%d objects) stays in effect", len(f.objects))
	}
	s.put(path, contents{refused: []key{{}}, objects: nil,
		problems: []cluster.Problem{cluster.FileUnreadable.On(cluster.Object{Name: path},
			message).In(path, 0)}})
}

// stillInEffect returns the objects of a file's earlier version that must stay. An object stays if the new contents c lack it,
// and one of c's refused objects could be its broken new version.
func stillInEffect(before []object, c contents) []object {
	now := make(map[key]bool, len(c.objects))
	for _, o := range c.objects {
		now[o.key] = true
	}
	refusedSet := refusedOf(c.refused)
	var out []object
	for _, o := range before {
		if !now[o.key] && refusedSet.mayBe(o.key) {
			o.line = 0 // unknown: the line was that of the earlier file
			out = append(out, o)
		}
	}
	return out
}

// warnStillInEffect adds a warning to the problems of objects whose last valid version stays in effect, and may still allow
// inbound connections.
func warnStillInEffect(problems []cluster.Problem, stillInEffect []object) []cluster.Problem {
	warnings := map[cluster.Object]string{}
	for _, o := range stillInEffect {
		warnings[o.clusterObject()] = objects.StillInEffectWarning(o.value)
	}
	problems = slices.Clone(problems)
	for i := range problems {
		problems[i].Message += warnings[problems[i].Object]
	}
	return problems
}

// refusedKeys is a set of keys of refused objects. It serves to find the earlier object that a broken one was meant to be,
// although a part of its key may be unreadable:
//
//   - If the kind is misspelt, it is stored as "", which matches every kind.
//   - If the namespace is missing, it is "", which matches every namespace.
//   - If the name is missing, the zero key is stored, which matches every object.
//
// An earlier object may lack a namespace too. So each key is stored a second time with anyNamespace, where mayBe looks those up.
type refusedKeys map[key]bool

const anyNamespace = "*"

func refusedOf(keys []key) refusedKeys {
	r := make(refusedKeys, 2*len(keys))
	for _, k := range keys {
		if _, known := apiVersions[k.kind]; !known {
			k.kind = ""
		}
		if k.name == "" {
			k = key{}
		}
		r[k], r[key{k.kind, anyNamespace, k.name}] = true, true
	}
	return r
}

// mayBe reports whether one of the refused objects could be the known object.
func (r refusedKeys) mayBe(known key) bool {
	namespace := cmp.Or(known.namespace, anyNamespace)
	for _, kind := range []string{known.kind, ""} {
		if r[key{kind, namespace, known.name}] || r[key{kind, "", known.name}] {
			return true
		}
	}
	return r[key{}]
}

func (s *store) remove(path string) {
	f, existed := s.files[path]
	if !existed {
		return
	}
	s.count(f.objects, -1)
	delete(s.files, path)
	at, _ := s.find(path)
	s.sorted = slices.Delete(s.sorted, at, at+1)
}

// snapshot combines the objects of all files. If two files have the same object, the first path wins.
func (s *store) snapshot() cluster.Snapshot {
	var snap cluster.Snapshot
	pods := 0
	for _, f := range s.sorted {
		pods += len(f.objects)
	}
	snap.Pods = make([]cluster.Pod, 0, pods)
	locations := map[key]location{} // only of duplicates
	var services []objects.CallbackService
	var endpoints []objects.Endpoints
	for _, f := range s.sorted {
		snap.Problems = append(snap.Problems, f.problems...)
		snap.Invalid = append(snap.Invalid, f.invalid...)
		for _, o := range f.objects {
			if s.duplicates > 0 && s.copies[o.key] > 1 {
				first, taken := locations[o.key]
				inOtherCluster := taken && s.clusterOf != nil && s.clusterOf(first.file) != s.clusterOf(f.path)
				if !taken || inOtherCluster {
					locations[o.key] = location{f.path, o.line, o.path}
				}
				if taken {
					snap.Problems = append(snap.Problems, cluster.ObjectDuplicated.On(o.clusterObject(), fmt.Sprintf(
						"is also in %s, which is used: remove one of the two, or give it a name of its own",
						describeLocation(first))).In(f.path, o.line).AsNote(inOtherCluster))
					snap.Invalid = append(snap.Invalid, blockedBy(o)...)
					continue
				}
			}
			switch v := o.value.(type) {
			case *cluster.Route:
				snap.Routes = append(snap.Routes, *v)
			case *cluster.Pod:
				snap.Pods = append(snap.Pods, *v)
			case *cluster.Namespace:
				snap.Namespaces = append(snap.Namespaces, *v)
			case *cluster.Node:
				snap.Nodes = append(snap.Nodes, *v)
			case *objects.CallbackService:
				services = append(services, *v)
			case *objects.Endpoints:
				endpoints = append(endpoints, *v)
			}
		}
	}
	var ignored []cluster.Problem
	snap.Services, ignored = objects.Services(services, endpoints)
	snap.Problems = slices.Concat(snap.Problems, ignored, objects.SliceProblems(services, endpoints))
	if len(snap.Nodes) > 0 { // without Nodes it is not known whether the API servers are on Nodes
		snap.APIServers = objects.APIServers(endpoints)
	}
	snap.Problems = cluster.SortProblems(snap.Problems)
	return snap
}

// blockedBy returns what a duplicate blocks. The pods of an unused route would otherwise reach its CIDRs from the node's IP.
func blockedBy(duplicate object) []cluster.InvalidRoute {
	r, isRoute := duplicate.value.(*cluster.Route)
	if !isRoute || r.FailOpen || r.PodSelector == nil {
		return nil
	}
	cidrs := slices.DeleteFunc(slices.Clone(r.Destinations), func(d cluster.Destination) bool { return d.Host != "" })
	return []cluster.InvalidRoute{{Name: r.Name + " (duplicate)", NamespaceSelector: r.NamespaceSelector, PodSelector: *r.PodSelector, Destinations: cidrs}}
}

// locations returns where each object in use was read.
func (s *store) locations() map[key]location {
	locations := make(map[key]location, len(s.copies))
	for _, f := range s.sorted {
		for _, o := range f.objects {
			if _, taken := locations[o.key]; !taken {
				locations[o.key] = location{f.path, o.line, o.path}
			}
		}
	}
	return locations
}

func describeLocation(o location) string {
	if o.line > 0 {
		return fmt.Sprintf("%s:%d", o.file, o.line)
	}
	return o.file
}
