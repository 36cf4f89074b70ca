package leaks

import (
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/steer"
	"github.com/sallyport/sallyport/internal/cidrs"
	"github.com/sallyport/sallyport/internal/netfilter"
)

// Grace is how long a connection that is older than its route may go on, so that a request can finish.
const Grace = 20 * time.Second

// nodeGrace is how long the connections to a deleted Node and its pods may go on. The node may be running, and register again.
const nodeGrace = time.Hour

// period is a time in which connections may bypass the VIP.
type period struct {
	end    time.Time
	silent bool // the connections may not go to a partner at all, so they are not reported
}

// periods has the running grace periods. One that is over stays until a search has seen its connections, because the rules
// would end them, and so remove the evidence for a report.
type periods struct {
	ofPod         map[netip.Addr]period
	ofDestination map[netip.Prefix]period
}

// of returns the last period that covers a connection, or the zero period. The last one belongs to the change that has made a
// route match the connection. Of two that end together, a silent one counts.
func (p periods) of(c Connection) period {
	found := p.ofPod[c.Pod]
	for cidr, next := range p.ofDestination {
		isPreferred := next.end.After(found.end) || (next.end.Equal(found.end) && next.silent)
		if cidr.Contains(c.To.Addr()) && isPreferred {
			found = next
		}
	}
	return found
}

// anyOver reports whether a period has ended.
func (p periods) anyOver(now time.Time) bool {
	over := func(p period) bool { return !now.Before(p.end) }
	ofPods := slices.Collect(maps.Values(p.ofPod))
	ofDestinations := slices.Collect(maps.Values(p.ofDestination))
	return slices.ContainsFunc(ofPods, over) || slices.ContainsFunc(ofDestinations, over)
}

// deleteOver deletes the periods that have ended, and reports whether there were any.
func (p periods) deleteOver(now time.Time) bool {
	before := len(p.ofPod) + len(p.ofDestination)
	maps.DeleteFunc(p.ofPod, func(_ netip.Addr, p period) bool { return !now.Before(p.end) })
	maps.DeleteFunc(p.ofDestination, func(_ netip.Prefix, p period) bool { return !now.Before(p.end) })
	return len(p.ofPod)+len(p.ofDestination) < before
}

// Spared returns the connections that the rules must not end yet.
func (d *Detector) Spared() steer.Grace {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.rulesSpareTooMuch = false
	pods := slices.Collect(maps.Keys(d.grace.ofPod))
	for _, pod := range d.view.Plan.Pods {
		if pod.Disputed {
			pods = append(pods, pod.Addr)
		}
	}
	return steer.Grace{
		Pods: cluster.SortedAddrs(pods), OtherSites: d.otherSiteAddrs(),
		Destinations: slices.SortedFunc(maps.Keys(d.grace.ofDestination), netip.Prefix.Compare),
	}
}

// gracePods begins a period for each pod that has gained a route, unless the route has applied since the pod's start. former has
// the pods of the previous view.
func (d *Detector) gracePods(before cluster.Plan, former map[netip.Addr]podID, now time.Time) {
	plan := d.view.Plan
	var started map[podID]time.Time
	for _, pod := range plan.Pods {
		had := routesOf(before, pod.Addr)
		formerPod, addrWasUsed := former[pod.Addr]
		isNew := former != nil && formerPod != d.pods[pod.Addr]
		if isNew {
			delete(d.grace.ofPod, pod.Addr)
		}
		if isNew && started == nil {
			started = startTimes(d.view.Pods)
		}
		for _, r := range pod.Routes {
			switch route := &plan.Routes[r]; {
			case slices.ContainsFunc(had, func(b int) bool { return isAsStrict(&before.Routes[b], route) }):
			case isNew && (addrWasUsed || precedes(route.Created, started[d.pods[pod.Addr]])):
			case d.hadNoRules && d.precedesRules(route):
			default:
				d.grace.ofPod[pod.Addr] = period{end: now.Add(Grace)}
			}
		}
	}
}

// isAsStrict reports whether former is the same route, and has ended the connections that route does.
func isAsStrict(former, route *cluster.PlannedRoute) bool {
	return former.Name == route.Name && (!former.FailOpen || route.FailOpen)
}

func startTimes(pods []cluster.Pod) map[podID]time.Time {
	started := make(map[podID]time.Time, len(pods))
	for i := range pods {
		started[idOf(&pods[i])] = pods[i].Created
	}
	return started
}

// graceDestinations begins a period for each destination that a route with pods on this node has gained.
func (d *Detector) graceDestinations(before cluster.Plan, now time.Time) {
	formerRoutes := make(map[string]*cluster.PlannedRoute, len(before.Routes))
	for i := range before.Routes {
		formerRoutes[before.Routes[i].Name] = &before.Routes[i]
	}
	for i := range d.view.Plan.Routes {
		route := &d.view.Plan.Routes[i]
		former := formerRoutes[route.Name]
		if former == nil || former.Pods == 0 || route.Pods == 0 {
			continue // its pods have a period of their own, or need none
		}
		for _, added := range slices.Concat(addedTo(former.Destinations, route.Destinations), addedTo(former.InPool, route.InPool)) {
			hadAddrs := added.Host != "" && slices.ContainsFunc(former.Destinations, func(f cluster.Destination) bool {
				return f.Host == added.Host && f.CIDR.Addr().Is4() == added.CIDR.Addr().Is4()
			})
			// A node that has started without rules gets the hostnames' first addresses a little later than the routes.
			isFirstAnswer := added.Host != "" && !hadAddrs
			if isFirstAnswer && now.Before(d.resolvedBy) && d.precedesRules(route) {
				continue
			}
			d.grace.ofDestination[added.CIDR.Masked()] = period{end: now.Add(Grace), silent: hadAddrs}
			if hadAddrs && !slices.ContainsFunc(former.Destinations, func(f cluster.Destination) bool { return f.CIDR == added.CIDR }) {
				d.sites.newAddrs[added.CIDR.Addr()] = true
			}
		}
	}
}

// addedTo returns the destinations of now that before lacks.
func addedTo(before, now []cluster.Destination) (added []cluster.Destination) {
	same := func(a, b cluster.Destination) bool {
		return a.CIDR == b.CIDR && slices.Equal(a.Except, b.Except) && slices.Equal(a.Ports, b.Ports)
	}
	if slices.EqualFunc(before, now, same) {
		return nil
	}
	byCIDR := make(map[netip.Prefix][]cluster.Destination, len(before))
	for _, d := range before {
		byCIDR[d.CIDR] = append(byCIDR[d.CIDR], d)
	}
	for _, d := range now {
		if !slices.ContainsFunc(byCIDR[d.CIDR], func(b cluster.Destination) bool { return same(b, d) }) {
			added = append(added, d)
		}
	}
	return added
}

// graceFormerClusterAddrs begins a period for each CIDR that routes match because it has stopped being the cluster's own, such
// as a deleted node's. It reports whether there is one.
func (d *Detector) graceFormerClusterAddrs(before View, now time.Time) (found bool) {
	plan := d.view.Plan
	if slices.Equal(before.Plan.Excluded, plan.Excluded) {
		return false
	}
	var former []netfilter.Target
	for _, cidr := range before.Plan.Excluded {
		if _, stays := slices.BinarySearchFunc(plan.Excluded, cidr, netip.Prefix.Compare); !stays {
			former = append(former, netfilter.Target{CIDR: cidr})
		}
	}
	for _, cidr := range netfilter.Cover(former, plan.Excluded...) {
		if _, covered := d.grace.ofDestination[cidr]; !covered && d.routes().covers(cidr.Addr()) {
			lasts := Grace
			if isOfANode(before.Nodes, cidr.Addr()) {
				lasts = nodeGrace
			}
			d.grace.ofDestination[cidr] = period{end: now.Add(lasts), silent: true}
			found = true
		}
	}
	return found
}

func isOfANode(nodes []cluster.Node, addr netip.Addr) bool {
	ownsAddr := func(n cluster.Node) bool { return slices.Contains(n.Addrs, addr) || cidrs.Contain(n.PodCIDRs, addr) }
	return slices.ContainsFunc(nodes, ownsAddr)
}

// precedesRules reports whether a route is known to have existed when the node came up without rules: it is older than the boot,
// or is in the saved view. That is so on a new or rebooted node. It is not so at a first installation, where the pods ran before
// any route existed.
func (d *Detector) precedesRules(route *cluster.PlannedRoute) bool {
	return precedes(route.Created, d.cfg.Booted) || d.savedRoutes[route.Name]
}

// precedes reports whether a is known and not after b. Equal times count, because the API has whole seconds.
func precedes(a, b time.Time) bool { return !a.IsZero() && !b.Before(a) }
