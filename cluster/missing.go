package cluster

import "slices"

// This file lets a source of the cluster state, such as a directory of YAML files, fall back on objects of an older Snapshot
// when its files are unreadable or invalid, so that a bad edit does not look like a deletion.

// Empty reports whether the source has no objects at all. No real cluster looks like that, but an unmounted directory does.
func (s Snapshot) Empty() bool {
	return len(s.Routes)+len(s.Pods)+len(s.Namespaces)+len(s.Nodes) == 0
}

// Incomplete reports whether the source could not read everything. A missing object may then be in a file that was not
// read.
func (s Snapshot) Incomplete() bool {
	return slices.ContainsFunc(s.Problems, func(p Problem) bool {
		return p.File != "" && (p.Reason == Unreadable || p.Reason == Invalid)
	})
}

// LastValidVersions returns the older Snapshot's versions of the objects that s reports as invalid.
func (s Snapshot) LastValidVersions(older Snapshot) Snapshot {
	invalid := map[Object]bool{}
	for _, p := range s.Problems {
		if p.Reason == Invalid {
			invalid[p.Object] = true
		}
	}
	return Snapshot{
		Routes:     filter(older.Routes, func(r *Route) bool { return invalid[routeObject(r.Name)] }),
		Pods:       filter(older.Pods, func(p *Pod) bool { return invalid[podObject(p)] }),
		Namespaces: filter(older.Namespaces, func(n *Namespace) bool { return invalid[namespaceObject(n.Name)] }),
		Nodes:      filter(older.Nodes, func(n *Node) bool { return invalid[nodeObject(n.Name)] }),
		Services:   filter(older.Services, func(s *Service) bool { return invalid[serviceObject(s)] }),
	}
}

func filter[T any](all []T, keep func(*T) bool) []T {
	var kept []T
	for i := range all {
		if keep(&all[i]) {
			kept = append(kept, all[i])
		}
	}
	return kept
}

// WithMissing returns s with the objects added that only the older Snapshot has.
func (s Snapshot) WithMissing(older Snapshot) Snapshot {
	s.Routes = withMissing(s.Routes, older.Routes, func(r Route) string { return r.Name })
	s.Pods = withMissing(s.Pods, older.Pods, func(p Pod) string { return p.Namespace + "/" + p.Name })
	s.Namespaces = withMissing(s.Namespaces, older.Namespaces, func(n Namespace) string { return n.Name })
	s.Nodes = withMissing(s.Nodes, older.Nodes, func(n Node) string { return n.Name })
	s.Services = withMissing(s.Services, older.Services, func(s Service) string { return s.Namespace + "/" + s.Name })
	return s
}

func withMissing[T any](now, older []T, key func(T) string) []T {
	if len(older) == 0 {
		return now
	}
	have := make(map[string]bool, len(now))
	for _, o := range now {
		have[key(o)] = true
	}
	all := slices.Clone(now)
	for _, o := range older {
		if !have[key(o)] {
			all = append(all, o)
		}
	}
	return all
}
