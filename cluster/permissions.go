package cluster

import (
	"maps"
	"reflect"
)

// Permissions says which namespaces each route's namespaceSelector excludes. An open connection ends at once when its route
// no longer allows its namespace, without the DeselectionGrace.
type Permissions struct {
	routes     []Route
	namespaces []Namespace
	selectors  map[string]Selector          // by route
	labels     map[string]map[string]string // by namespace
}

// Next returns the permissions of a later cluster state, and whether a route may have stopped allowing a namespace.
func (p Permissions) Next(view Snapshot) (next Permissions, mayRevoke bool) {
	if reflect.DeepEqual(p.routes, view.Routes) && reflect.DeepEqual(p.namespaces, view.Namespaces) { // quick for shared slices
		return p, false
	}
	next = Permissions{view.Routes, view.Namespaces, map[string]Selector{}, map[string]map[string]string{}}
	for _, r := range view.Routes {
		next.selectors[r.Name] = r.NamespaceSelector
		before, known := p.selectors[r.Name]
		mayRevoke = mayRevoke || known && !reflect.DeepEqual(before, r.NamespaceSelector)
	}
	for _, n := range view.Namespaces {
		next.labels[n.Name] = n.Labels
		before, known := p.labels[n.Name]
		mayRevoke = mayRevoke || known && !maps.Equal(before, n.Labels)
	}
	return next, mayRevoke
}

// Excludes reports whether the route does not permit the namespace of o. o is the pod that has a connection. The result is
// false if the route or the namespace is unknown.
func (p Permissions) Excludes(route string, o Owner) bool {
	selector, hasRoute := p.selectors[route]
	labels, hasNamespace := p.labels[o.namespace]
	return hasRoute && hasNamespace && !compile(selector).matches(labels)
}

// SelectorOf returns a route's namespaceSelector.
func (p Permissions) SelectorOf(route string) Selector { return p.selectors[route] }

// SameNamespaces reports whether two selectors permit the same namespaces. Different selectors that both match none do not.
func (p Permissions) SameNamespaces(a, b Selector) bool {
	if reflect.DeepEqual(a, b) {
		return true
	}
	first, second, permitsAny := compile(a), compile(b), false
	for _, labels := range p.labels {
		permits := first.matches(labels)
		if permits != second.matches(labels) {
			return false
		}
		permitsAny = permitsAny || permits
	}
	return permitsAny
}
