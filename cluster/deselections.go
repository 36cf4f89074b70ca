package cluster

import (
	"net/netip"
	"slices"
	"time"
)

// DeselectionGrace is how long a pod keeps its connections through a route's VIP after the route has stopped selecting it. A
// request can finish in that time, and a label that was removed by mistake can return.
const DeselectionGrace = 20 * time.Second

// Deselections has the pods that a route has stopped selecting: for each pod address and route name, the end of the grace.
type Deselections map[netip.Addr]map[string]time.Time

// Begin starts a grace, unless one has begun already. It reports whether it has started one.
func (d Deselections) Begin(pod netip.Addr, route string, until time.Time) bool {
	if d.Has(pod, route) {
		return false
	}
	if d[pod] == nil {
		d[pod] = map[string]time.Time{}
	}
	d[pod][route] = until
	return true
}

// Follow starts a grace for each pod that a route selects in before and not in after, and returns those pods. It
// cancels the grace of a pod that its route selects again. A deleted route starts none.
func (d Deselections) Follow(before, after Plan, until time.Time) (begun []netip.Addr) {
	d.deleteFunc(func(pod netip.Addr, route string, _ time.Time) bool { return after.Selects(route, pod) })
	exists := make(map[string]bool, len(after.Routes))
	for i := range after.Routes {
		exists[after.Routes[i].Name] = true
	}
	for _, pod := range before.Rerouted(after) {
		for _, r := range before.routesOf(pod) {
			if route := before.Routes[r].Name; exists[route] && !after.Selects(route, pod) && d.Begin(pod, route, until) {
				begun = append(begun, pod)
			}
		}
	}
	return begun
}

// Has reports whether a grace has begun, and has not been cancelled or forgotten.
func (d Deselections) Has(pod netip.Addr, route string) bool {
	_, has := d[pod][route]
	return has
}

// InGrace reports whether a grace has begun, and is not over.
func (d Deselections) InGrace(pod netip.Addr, route string, now time.Time) bool {
	return now.Before(d[pod][route])
}

// Due returns the pods with a grace that is over.
func (d Deselections) Due(now time.Time) (pods []netip.Addr) {
	for pod, routes := range d {
		for _, until := range routes {
			if !now.Before(until) {
				pods = append(pods, pod)
				break
			}
		}
	}
	return pods
}

// ForgetDue forgets the graces that are over.
func (d Deselections) ForgetDue(now time.Time) {
	d.deleteFunc(func(_ netip.Addr, _ string, until time.Time) bool { return !now.Before(until) })
}

func (d Deselections) deleteFunc(del func(pod netip.Addr, route string, until time.Time) bool) {
	for pod, routes := range d {
		for route, until := range routes {
			if del(pod, route, until) {
				delete(routes, route)
			}
		}
		if len(routes) == 0 {
			delete(d, pod)
		}
	}
}

// Selects reports whether the route selects the pod with this address.
func (p Plan) Selects(route string, pod netip.Addr) bool {
	return slices.ContainsFunc(p.routesOf(pod), func(r int) bool { return p.Routes[r].Name == route })
}

// routesOf returns the PlannedPod.Routes of the pod with this address.
func (p Plan) routesOf(pod netip.Addr) []int {
	i, found := slices.BinarySearchFunc(p.Pods, pod, func(p PlannedPod, addr netip.Addr) int { return p.Addr.Compare(addr) })
	if !found {
		return nil
	}
	return p.Pods[i].Routes
}
