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

// DeletedRoutes has one node's fail-closed routes that were recently deleted. Such a route has two phases. For
// DeletedRouteBlocksFor it blocks all its pods. After that it blocks only those that were terminating at that moment, until
// they have ended.
//
// The type reuses the fields of a Snapshot, so that it can be saved like one. Some fields get another meaning:
//
//   - Route.Created is when the route was deleted.
//   - Route.FailOpen means that the route is in its second phase.
//   - Routes have no VIPs, and addresses in place of FQDNs.
//   - Pods has the terminating pods of the second phase.
//   - Pods also has the hand-written Pod manifests of a plain host, which have no UID, as they were at the deletion. They may
//     have been in the same file as the route, and so be deleted too. Namespaces has their Namespaces.
type DeletedRoutes Snapshot

// Follow returns v updated for a change of the node's cluster state. before and now are the old and the new state, and at is the
// present time.
func (v DeletedRoutes) Follow(before, now Snapshot, at time.Time) DeletedRoutes {
	// gone are the newly deleted routes. withMissing appends them to now.Routes, and the slice expression keeps only that tail.
	gone := withMissing(now.Routes, before.Routes, func(r Route) string { return r.Name })[len(now.Routes):]
	if len(v.Routes)+len(gone) == 0 {
		return DeletedRoutes{}
	}
	// Add the newly deleted routes, and drop the terminating pods that have ended.
	v = DeletedRoutes(Snapshot(deletedRoutesOf(gone, before, at)).WithMissing(Snapshot(v)))
	v.Pods = filter(v.Pods, func(p *Pod) bool {
		return !p.Terminating || slices.ContainsFunc(now.Pods, func(q Pod) bool { return comparePods(p, &q) == 0 && !q.Ended })
	})
	current := now.resolved() // with addresses in place of FQDNs
	var kept []Route
	for _, r := range v.Routes {
		if slices.ContainsFunc(current, r.isReplacedBy) {
			continue
		}
		if !r.FailOpen && at.Sub(r.Created) >= DeletedRouteBlocksFor {
			r.FailOpen = true // the second phase begins
			v.Pods = withMissing(r.terminatingPods(now.Pods, now.Namespaces), v.Pods, func(p Pod) string { return p.Namespace + "/" + p.Name })
		}
		// Keep the route in its first phase, and in the second for as long as it has terminating pods.
		if !r.FailOpen || len(r.terminatingPods(v.Pods, now.Namespaces)) > 0 {
			kept = append(kept, r)
		}
	}
	if v.Routes = kept; kept == nil {
		return DeletedRoutes{}
	}
	return v
}

// deletedRoutesOf returns the deleted fail-closed routes, with the hand-written Pods and their Namespaces, in the form of
// DeletedRoutes.
func deletedRoutesOf(gone []Route, view Snapshot, at time.Time) (v DeletedRoutes) {
	view.Routes = filter(gone, func(r *Route) bool { return !r.FailOpen })
	for _, r := range view.resolved() {
		v.Routes = append(v.Routes, Route{Name: r.Name, Created: at, NamespaceSelector: r.NamespaceSelector, PodSelector: r.PodSelector, Destinations: addressesOf(r.Destinations)})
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
func (r *Route) isReplacedBy(next Route) bool {
	return next.Name == r.Name || (!next.FailOpen && reflect.DeepEqual(next.NamespaceSelector, r.NamespaceSelector) &&
		reflect.DeepEqual(next.PodSelector, r.PodSelector) && reflect.DeepEqual(addressesOf(next.Destinations), r.Destinations))
}

// terminatingPods returns the route's pods that are being deleted. An uninstall deletes a route together with its pods, which
// may then run for minutes.
func (r *Route) terminatingPods(pods []Pod, namespaces []Namespace) []Pod {
	sel := newSelection([]*Route{r}, namespaces, new(problems))
	// sel.class(p).all lists the routes that select p, which can only be r.
	return filter(pods, func(p *Pod) bool { return p.Terminating && !p.Ended && len(sel.class(p).all) > 0 })
}

// NextExpiry returns when DeletedRouteBlocksFor is over for the next route, or the zero Time.
func (v DeletedRoutes) NextExpiry() (first time.Time) {
	for _, r := range v.Routes {
		if end := r.Created.Add(DeletedRouteBlocksFor); !r.FailOpen && (first.IsZero() || end.Before(first)) {
			first = end
		}
	}
	return first
}

// selectingRoutes returns the deleted routes that can select a pod. A route without a podSelector selects only by annotation,
// so it is left out unless a pod or a namespace names it. A pod that names it later cannot slip through: a new pod is blocked
// until the node knows it, and so is one that names a missing route (HoldRouteless).
func (v DeletedRoutes) selectingRoutes(now Snapshot) []Route {
	return filter(v.Routes, func(r *Route) bool {
		byPod := func(p Pod) bool { return strings.Contains(p.Annotation, r.Name) }
		byNamespace := func(n Namespace) bool { return strings.Contains(n.Annotation, r.Name) }
		return r.PodSelector != nil || slices.ContainsFunc(now.Pods, byPod) || slices.ContainsFunc(v.Pods, byPod) ||
			slices.ContainsFunc(now.Namespaces, byNamespace) || slices.ContainsFunc(v.Namespaces, byNamespace)
	})
}

// WithBlockingRoutes returns the plan from which the node's holds are made. Unlike any other plan, it also has the deleted and
// the invalid routes. They are marked BlocksOnly, so the node drops their traffic. base is the ordinary plan, which b has built
// from the cluster state now.
func (v DeletedRoutes) WithBlockingRoutes(b *Builder, now Snapshot, base Plan) Plan {
	routes := v.selectingRoutes(now)
	for i, r := range now.Invalid {
		if !slices.ContainsFunc(now.Routes, func(valid Route) bool { return valid.Name == r.Name }) {
			name := fmt.Sprintf("%s (invalid %d)", r.Name, i+1) // a deleted route, or another invalid one, may have the plain name
			routes = append(routes, Route{Name: name, NamespaceSelector: r.NamespaceSelector, PodSelector: &r.PodSelector, Destinations: r.Destinations})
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
	for i := range additions.Routes {
		additions.Routes[i].dropOnly = true
	}
	plan, _ := b.Build(now.WithMissing(additions), nil)
	plan.Callbacks = base.Callbacks
	// A deleted route in its second phase (FailOpen) applies only to the remembered terminating pods. Remove it from the other
	// pods.
	plan.Pods = filter(plan.Pods, func(pod *PlannedPod) bool {
		isTerminatingPod := func(p Pod) bool { return p.Terminating && p.Namespace == pod.Namespace && p.Name == pod.Name }
		if !slices.ContainsFunc(v.Pods, isTerminatingPod) {
			pod.Routes = filter(pod.Routes, func(r *int) bool { return !plan.Routes[*r].BlocksOnly || !plan.Routes[*r].FailOpen })
		}
		return len(pod.Routes) > 0
	})
	return plan
}

// Notes returns a note for each deleted route that blocks a pod. plan is the result of WithBlockingRoutes.
func (v DeletedRoutes) Notes(plan Plan) []Problem {
	var found problems
	for _, r := range plan.Routes {
		switch {
		case r.Pods == 0 || !slices.ContainsFunc(v.Routes, func(gone Route) bool { return gone.Name == r.Name }):
		case r.FailOpen:
			found.add(routeObject(r.Name), "", RouteDeleted,
				"the route was deleted, and its terminating pods cannot open connections to its destinations: wait until they have ended")
		default:
			found.add(routeObject(r.Name), "", RouteDeleted,
				"the route was deleted, and its pods cannot open connections to its destinations for %s: create it again, or wait", DeletedRouteBlocksFor)
		}
	}
	return found
}
