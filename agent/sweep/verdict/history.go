package verdict

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/conntrack"
)

const (
	// DeletionGrace is how long the agent waits before it ends the connections of a deleted route. It spares those of a route
	// that returns at once, as when an editor or Git replaces its file.
	DeletionGrace = 5 * time.Second
	// versionsKept limits the history of one route.
	versionsKept = 16
)

// History remembers the EgressRoutes that this node's pods have had, to find the connections of deleted routes. The gateways drop
// their packets, but send no reset, because a gateway whose cluster state lags cannot tell a deleted route from a new one. The
// agent has seen the route disappear, so it is the one to end the connections.
type History struct {
	routes map[string]*routeHistory // of the routes that this node's pods have had
	// routesOfPod are the routes that each pod address has had. Former routes count too, because a connection stays open for a
	// while when its route stops selecting the pod.
	routesOfPod map[netip.Addr][]string
	deselected  cluster.Deselections // the pods that one of these routes has stopped selecting
	plan        cluster.Plan         // the last one
	now         time.Time            // of the last plan
}

// routeHistory has the latest versions of a route, because a connection outlasts an edit.
type routeHistory struct {
	versions []routeVersion
	created  time.Time // of the EgressRoute; a change means a deletion that this agent has missed
	missing  bool      // the last plan lacks the route
	// deleted is when the route's DeletionGrace began. That is when the route disappeared, and the grace begins again if it
	// returns. It is zero if the route was never deleted, and after ForgetExpired.
	deleted time.Time
}

// mayHaveAllowed reports whether any version of the route has the connection's VIP and destination.
func (h *routeHistory) mayHaveAllowed(e *conntrack.Entry, vip netip.Addr) bool {
	return slices.ContainsFunc(h.versions, func(v routeVersion) bool {
		matchesEntry := func(to cluster.Destination) bool { return matches(to, e) }
		return slices.Contains(v.vips, vip) && slices.ContainsFunc(v.destinations, matchesEntry)
	})
}

// RecordPlan records the next plan, which has the current routes and the pods that they select. It reports whether a
// DeletionGrace has begun, because a route was deleted or has returned.
func (d *History) RecordPlan(plan cluster.Plan, now time.Time) (graceBegun bool) {
	if d.routesOfPod == nil {
		d.routesOfPod = map[netip.Addr][]string{}
		d.routes = map[string]*routeHistory{}
		d.deselected = cluster.Deselections{}
	}
	d.now = now
	for _, pod := range plan.Pods {
		for _, r := range pod.Routes {
			if name := plan.Routes[r].Name; !slices.Contains(d.routesOfPod[pod.Addr], name) {
				d.routesOfPod[pod.Addr] = append(d.routesOfPod[pod.Addr], name)
				d.routes[name] = cmp.Or(d.routes[name], &routeHistory{})
			}
		}
	}
	missing := maps.Clone(d.routes)
	for _, r := range plan.Routes {
		h := d.routes[r.Name]
		if h == nil {
			continue
		}
		delete(missing, r.Name)
		replaced := len(h.versions) > 0 && !h.created.Equal(r.Created)
		h.created = r.Created
		// If the route has returned, its grace starts again. The holder may have deleted the route's conntrack entries meanwhile.
		// So after the grace, the agent makes idle pods send a packet, from which the holder recreates them. The grace gives the
		// holder time to see the route return. Before that, it would drop the packet.
		if h.missing || replaced {
			h.missing = false
			h.deleted = now
			graceBegun = true
		}
		current := versionOf(r)
		h.versions = append(slices.DeleteFunc(h.versions, current.equal), current)
		h.versions = slices.Delete(h.versions, 0, max(0, len(h.versions)-versionsKept))
	}
	for _, h := range missing {
		if !h.missing {
			h.missing = true
			h.deleted = now
			graceBegun = true
		}
	}
	return graceBegun
}

// RecordDeselections must follow each RecordPlan. It reports whether a cluster.DeselectionGrace has begun, because a route has
// stopped selecting a pod. That of a forgotten pod does not count, because its connections end at once.
func (d *History) RecordDeselections(plan cluster.Plan) (graceBegun bool) {
	begun := d.deselected.Follow(d.plan, plan, d.now.Add(cluster.DeselectionGrace))
	d.plan = plan
	return slices.ContainsFunc(begun, func(pod netip.Addr) bool { return len(d.routesOfPod[pod]) > 0 })
}

// DuePods returns the pods whose cluster.DeselectionGrace is over.
func (d *History) DuePods() []netip.Addr { return d.deselected.Due(d.now) }

// lostSelection reports whether the connection has candidate routes (see routeCandidates), and none of them has selected the pod
// for the whole cluster.DeselectionGrace. It is false if one was deleted, because other rules apply then.
func (d *History) lostSelection(e *conntrack.Entry, vip netip.Addr) (lost bool) {
	pod := e.Original.Src
	for _, name := range d.routesOfPod[pod] {
		if h := d.routes[name]; h.mayHaveAllowed(e, vip) {
			if !h.deleted.IsZero() || d.plan.Selects(name, pod) || d.deselected.InGrace(pod, name, d.now) {
				return false
			}
			lost = true
		}
	}
	return lost
}

// Due reports whether connections must be checked now. That is so if a pod has had a route whose DeletionGrace is over.
func (d *History) Due() bool {
	for _, names := range d.routesOfPod {
		if slices.ContainsFunc(names, d.graceIsOver) {
			return true
		}
	}
	return false
}

func (d *History) graceIsOver(name string) bool {
	at := d.routes[name].deleted
	return !at.IsZero() && d.now.Sub(at) >= DeletionGrace
}

func (d *History) isGone(name string) bool {
	return d.routes[name].missing && d.graceIsOver(name)
}

// routeCandidates helps to decide whether a connection belonged to a deleted route. A "candidate" is a present or former route of
// the pod that may have allowed the connection (mayHaveAllowed). There may be none, because the history is bounded, and begins
// when the agent starts.
type routeCandidates struct {
	deleted         bool // a candidate was deleted and its grace is over, even if it has returned since
	mayReturn       bool // a candidate is missing, and its grace is not over
	existing        bool // a candidate exists, and does not count as deleted
	anyRouteDeleted bool // like deleted, but for any route of the pod, candidate or not
}

// candidatesFor returns the candidates of a connection through the VIP. All fields are false if no route of the pod was deleted.
func (d *History) candidatesFor(e *conntrack.Entry, vip netip.Addr) (o routeCandidates) {
	names := d.routesOfPod[e.Original.Src]
	if !slices.ContainsFunc(names, func(name string) bool { return !d.routes[name].deleted.IsZero() }) {
		return o
	}
	for _, name := range names {
		o.anyRouteDeleted = o.anyRouteDeleted || d.graceIsOver(name)
		switch h := d.routes[name]; {
		case !h.mayHaveAllowed(e, vip):
		case d.graceIsOver(name):
			o.deleted = true
		case h.missing:
			o.mayReturn = true
		default:
			o.existing = true
		}
	}
	return o
}

// ForgetPod forgets the routes of an address whose pod is gone.
func (d *History) ForgetPod(addr netip.Addr) { delete(d.routesOfPod, addr) }

// ForgetExpired forgets the deletions whose grace is over. If such a route is still missing, it forgets the route too.
func (d *History) ForgetExpired() {
	d.deselected.ForgetDue(d.now)
	for addr, names := range d.routesOfPod {
		d.routesOfPod[addr] = slices.DeleteFunc(names, d.isGone)
	}
	for name, h := range d.routes {
		if d.isGone(name) {
			delete(d.routes, name)
		} else if d.graceIsOver(name) {
			h.deleted = time.Time{}
		}
	}
}
