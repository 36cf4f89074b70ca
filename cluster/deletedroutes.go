package cluster

import (
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"time"
)

// Helm, Argo CD and editors replace a route by deleting it and creating it again, perhaps with another name. In between,
// its pods would use the node's IP. A node therefore drops their new connections to the route's destinations for a while.
// The node cannot tell whether a route will come back, so it does the same for a route that is deleted for good.

// DeletedRouteBlocksFor is how long a node blocks the destinations of a deleted route.
const DeletedRouteBlocksFor = 30 * time.Second

// DeletedRoutes has one node's fail-closed routes that were recently deleted.
type DeletedRoutes struct {
	Routes []DeletedRoute
	// Pods has the terminating pods that the routes still block. It also has the hand-written Pod manifests of a plain host, which
	// have no UID, as they were at the deletion. They may have been in the same file as the route, and so be deleted too.
	Pods       []Pod
	Namespaces []Namespace // of the hand-written Pods
}

// DeletedRoute is what a node remembers of a deleted route. For DeletedRouteBlocksFor, it blocks all its pods.
type DeletedRoute struct {
	Name              string
	NamespaceSelector Selector
	PodSelector       *Selector
	Destinations      []Destination // with addresses in place of FQDNs
	DeletedAt         time.Time
	// OnlyTerminating is set once DeletedRouteBlocksFor is over. The route then blocks only the pods that were terminating at
	// that moment, until they have ended.
	OnlyTerminating bool
}

// placeholder returns the route that is planned for r, and that only drops traffic.
func (r *DeletedRoute) placeholder() Route {
	route := Route{
		Name: r.Name, Created: r.DeletedAt, dropOnly: true,
		NamespaceSelector: r.NamespaceSelector, PodSelector: r.PodSelector, Destinations: r.Destinations,
	}
	route.FailOpen = r.OnlyTerminating // a pod that is not known yet is not one of the terminating pods
	return route
}

// Follow returns v updated for a change of the node's cluster state. before and now are the old and the new state, and at is the
// present time.
func (v DeletedRoutes) Follow(before, now Snapshot, at time.Time) DeletedRoutes {
	// gone are the newly deleted routes. withMissing appends them to now.Routes, and the slice expression keeps only that tail.
	gone := withMissing(now.Routes, before.Routes, func(r Route) string { return r.Name })[len(now.Routes):]
	if len(v.Routes)+len(gone) == 0 {
		return DeletedRoutes{}
	}
	// Add the newly deleted routes, and drop the terminating pods that have ended.
	added := deletedRoutesOf(gone, before, at)
	v.Routes = withMissing(added.Routes, v.Routes, func(r DeletedRoute) string { return r.Name })
	v.Namespaces = withMissing(added.Namespaces, v.Namespaces, func(n Namespace) string { return n.Name })
	v.Pods = withMissing(added.Pods, v.Pods, fullPodName)
	v.Pods = filter(v.Pods, func(p *Pod) bool {
		return !p.Terminating || slices.ContainsFunc(now.Pods, func(q Pod) bool { return comparePods(p, &q) == 0 && !q.Ended })
	})
	current := now.resolved() // with addresses in place of FQDNs
	var kept []DeletedRoute
	for _, r := range v.Routes {
		if slices.ContainsFunc(current, r.isReplacedBy) {
			continue
		}
		if !r.OnlyTerminating && at.Sub(r.DeletedAt) >= DeletedRouteBlocksFor {
			r.OnlyTerminating = true
			v.Pods = withMissing(r.terminatingPods(now.Pods, now.Namespaces), v.Pods, fullPodName)
		}
		if !r.OnlyTerminating || len(r.terminatingPods(v.Pods, now.Namespaces)) > 0 {
			kept = append(kept, r)
		}
	}
	if v.Routes = kept; kept == nil {
		return DeletedRoutes{}
	}
	return v
}

func fullPodName(p Pod) string { return p.Namespace + "/" + p.Name }

// deletedRoutesOf returns the deleted fail-closed routes, with the hand-written Pods and their Namespaces.
func deletedRoutesOf(gone []Route, view Snapshot, at time.Time) (v DeletedRoutes) {
	view.Routes = filter(gone, func(r *Route) bool { return !r.FailOpen })
	for _, r := range view.resolved() {
		v.Routes = append(v.Routes, DeletedRoute{
			Name: r.Name, DeletedAt: at,
			NamespaceSelector: r.NamespaceSelector, PodSelector: r.PodSelector, Destinations: addressesOf(r.Destinations),
		})
	}
	if len(v.Routes) > 0 {
		v.Pods = filter(view.Pods, func(p *Pod) bool { return p.UID == "" })
		v.Namespaces = filter(view.Namespaces, func(n *Namespace) bool {
			return slices.ContainsFunc(v.Pods, func(p Pod) bool { return p.Namespace == n.Name })
		})
	}
	return v
}

// addressesOf returns resolved destinations with only their CIDRs, exceptions and ports.
func addressesOf(resolved []Destination) []Destination {
	all := make([]Destination, len(resolved))
	for i, d := range resolved {
		all[i] = Destination{CIDR: d.CIDR, Except: d.Except, Ports: d.Ports}
	}
	return all
}

// isReplacedBy reports whether next is the deleted route r, created again. It is if it has the same name. It also is if it fails
// closed and has the same selectors and destinations. next must have addresses in place of FQDNs.
func (r *DeletedRoute) isReplacedBy(next Route) bool {
	if next.Name == r.Name {
		return true
	}
	sameNamespaces := reflect.DeepEqual(next.NamespaceSelector, r.NamespaceSelector)
	sameSelectors := sameNamespaces && reflect.DeepEqual(next.PodSelector, r.PodSelector)
	return !next.FailOpen && sameSelectors && reflect.DeepEqual(addressesOf(next.Destinations), r.Destinations)
}

// terminatingPods returns the route's pods that are being deleted. An uninstall deletes a route together with its pods, which
// may then run for minutes.
func (r *DeletedRoute) terminatingPods(pods []Pod, namespaces []Namespace) []Pod {
	sel := newSelection([]*Route{new(r.placeholder())}, namespaces, new(problems))
	// sel.class(p).all lists the routes that select p, which can only be r.
	return filter(pods, func(p *Pod) bool { return p.Terminating && !p.Ended && len(sel.class(p).all) > 0 })
}

// NextExpiry returns when DeletedRouteBlocksFor is over for the next route, or the zero Time.
func (v DeletedRoutes) NextExpiry() (first time.Time) {
	for _, r := range v.Routes {
		if end := r.DeletedAt.Add(DeletedRouteBlocksFor); !r.OnlyTerminating && (first.IsZero() || end.Before(first)) {
			first = end
		}
	}
	return first
}

// placeholders returns those of the deleted routes that can select a pod. A route without a podSelector selects only by
// annotation, so it is left out unless a pod or a namespace names it. A pod that names it later cannot slip through: a new pod is
// blocked until the node knows it, and so is one that names a missing route (HoldRouteless).
func (v DeletedRoutes) placeholders(now Snapshot) (routes []Route) {
	for _, r := range v.Routes {
		if r.PodSelector != nil || isAnnotated(r.Name, now.Pods, now.Namespaces) || isAnnotated(r.Name, v.Pods, v.Namespaces) {
			routes = append(routes, r.placeholder())
		}
	}
	return routes
}

// isAnnotated reports whether the annotation of a pod or of a namespace contains the route's name.
func isAnnotated(route string, pods []Pod, namespaces []Namespace) bool {
	return slices.ContainsFunc(pods, func(p Pod) bool { return strings.Contains(p.Annotation, route) }) ||
		slices.ContainsFunc(namespaces, func(n Namespace) bool { return strings.Contains(n.Annotation, route) })
}

// WithBlockingRoutes returns the plan from which the node's holds are made. Unlike any other plan, it also has the deleted and
// the invalid routes. They are marked BlocksOnly, so the node drops their traffic. base is the ordinary plan, which b has built
// from the cluster state now.
func (v DeletedRoutes) WithBlockingRoutes(b *Builder, now Snapshot, base Plan) Plan {
	routes := v.placeholders(now)
	for i, r := range now.Invalid {
		if !slices.ContainsFunc(now.Routes, func(valid Route) bool { return valid.Name == r.Name }) {
			name := fmt.Sprintf("%s (invalid %d)", r.Name, i+1) // a deleted route, or another invalid one, may have the plain name
			routes = append(routes, Route{
				Name: name, dropOnly: true,
				NamespaceSelector: r.NamespaceSelector, PodSelector: &r.PodSelector, Destinations: r.Destinations,
			})
		}
	}
	if len(routes) == 0 {
		return base
	}
	addrs := SortedAddrs(AddrsOf(now.Pods))
	// A remembered pod is added only if no present pod has one of its addresses.
	addrsUnused := func(p *Pod) bool {
		return !slices.ContainsFunc(p.Addrs, func(a netip.Addr) bool {
			_, taken := slices.BinarySearchFunc(addrs, a, netip.Addr.Compare)
			return taken
		})
	}
	additions := Snapshot{Routes: routes, Pods: filter(v.Pods, addrsUnused), Namespaces: v.Namespaces}
	plan, _ := b.Build(now.WithMissing(additions), nil)
	plan.Callbacks = base.Callbacks
	blocksOnlyTerminating := make([]bool, len(plan.Routes))
	for i, r := range plan.Routes {
		deleted, _ := v.named(r.Name)
		blocksOnlyTerminating[i] = r.BlocksOnly && deleted.OnlyTerminating
	}
	plan.Pods = filter(plan.Pods, func(pod *PlannedPod) bool {
		isTerminatingPod := func(p Pod) bool { return p.Terminating && p.Namespace == pod.Namespace && p.Name == pod.Name }
		if !slices.ContainsFunc(v.Pods, isTerminatingPod) {
			pod.Routes = filter(pod.Routes, func(r *int) bool { return !blocksOnlyTerminating[*r] })
		}
		return len(pod.Routes) > 0
	})
	return plan
}

func (v DeletedRoutes) named(name string) (r DeletedRoute, found bool) {
	if i := slices.IndexFunc(v.Routes, func(r DeletedRoute) bool { return r.Name == name }); i >= 0 {
		return v.Routes[i], true
	}
	return r, false
}

// Notes returns a note for each deleted route that blocks a pod. plan is the result of WithBlockingRoutes.
func (v DeletedRoutes) Notes(plan Plan) []Problem {
	var found problems
	for _, r := range plan.Routes {
		switch deleted, isDeleted := v.named(r.Name); {
		case r.Pods == 0 || !isDeleted:
		case deleted.OnlyTerminating:
			found.add(routeObject(r.Name), "", RouteDeleted,
				"the route was deleted, and its terminating pods cannot open connections to its destinations: wait until they have ended")
		default:
			found.add(routeObject(r.Name), "", RouteDeleted,
				"the route was deleted, and its pods cannot open connections to its destinations for %s: create it again, or wait",
				DeletedRouteBlocksFor)
		}
	}
	return found
}
