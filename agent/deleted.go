package agent

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/flows/conntrack"
	"github.com/sallyport/sallyport/flows/prompt"
	"github.com/sallyport/sallyport/steer"
)

const (
	// deletionGrace spares the connections of a route that returns at once, as when an editor or Git replaces its file.
	deletionGrace = 5 * time.Second
	// versionsKept limits the history of one route.
	versionsKept = 16
)

// deletedRoutes finds the orphans: the connections of routes that have left the view. The gateways drop their packets, but
// send no reset, because a gateway whose view lags cannot tell a deleted route from a new one. The agent has seen the
// route go.
type deletedRoutes struct {
	routes map[string]*routeHistory // of the routes that this node's pods have had
	// had are the routes that each pod address has had. A connection outlasts its pod's selection.
	had map[netip.Addr][]string
	now time.Time // of the last plan
}

// routeHistory has the latest versions of a route, because a connection outlasts an edit.
type routeHistory struct {
	versions []routeVersion
	deleted  time.Time // zero while the route exists
}

type routeVersion struct {
	vips         []netip.Addr
	destinations []cluster.Destination
}

func (v routeVersion) equal(other routeVersion) bool {
	return slices.Equal(v.vips, other.vips) && slices.EqualFunc(v.destinations, other.destinations, func(a, b cluster.Destination) bool {
		return a.CIDR == b.CIDR && slices.Equal(a.Except, b.Except) && slices.Equal(a.Ports, b.Ports)
	})
}

// follow takes in the next plan, and reports whether the grace of a route has begun.
func (d *deletedRoutes) follow(plan cluster.Plan, now time.Time) (begun bool) {
	if d.had == nil {
		d.had = map[netip.Addr][]string{}
		d.routes = map[string]*routeHistory{}
	}
	d.now = now
	for _, pod := range plan.Pods {
		for _, r := range pod.Routes {
			if name := plan.Routes[r].Name; !slices.Contains(d.had[pod.Addr], name) {
				d.had[pod.Addr] = append(d.had[pod.Addr], name)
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
		h.deleted = time.Time{}
		current := routeVersion{r.VIPs, r.Destinations}
		h.versions = append(slices.DeleteFunc(h.versions, current.equal), current)
		h.versions = slices.Delete(h.versions, 0, max(0, len(h.versions)-versionsKept))
	}
	for _, h := range missing {
		if h.deleted.IsZero() {
			h.deleted = now
			begun = true
		}
	}
	return begun
}

// due reports whether a pod of this node may have orphans.
func (d *deletedRoutes) due() bool {
	for _, names := range d.had {
		if slices.ContainsFunc(names, d.isGone) {
			return true
		}
	}
	return false
}

// isGone reports whether a route is deleted, and its grace is over.
func (d *deletedRoutes) isGone(name string) bool {
	at := d.routes[name].deleted
	return !at.IsZero() && d.now.Sub(at) >= deletionGrace
}

// orphaned reports whether only deleted routes account for a steered connection. vip is zero if no route has it any more.
// There is no grace then, because the node's kernel route to that VIP is gone.
func (d *deletedRoutes) orphaned(e *conntrack.Entry, vip netip.Addr) (is bool) {
	matches := func(to cluster.Destination) bool {
		return to.Matches(e.Reply.Src, cluster.Protocol(e.Original.Protocol), e.Reply.SrcPort)
	}
	accounts := func(v routeVersion) bool {
		return (!vip.IsValid() || slices.Contains(v.vips, vip)) && slices.ContainsFunc(v.destinations, matches)
	}
	for _, name := range d.had[e.Original.Src] {
		switch h := d.routes[name]; {
		case !slices.ContainsFunc(h.versions, accounts):
		case vip.IsValid() && !d.isGone(name):
			return false
		case !h.deleted.IsZero():
			is = true
		}
	}
	return is
}

// swept forgets the routes that are gone.
func (d *deletedRoutes) swept() {
	for addr, names := range d.had {
		d.had[addr] = slices.DeleteFunc(names, d.isGone)
	}
	maps.DeleteFunc(d.routes, func(name string, _ *routeHistory) bool { return d.isGone(name) })
}

// promptAgainAfter outlasts the second for which the fast path may still take a pod's answer past the rule that resets.
const promptAgainAfter = 2 * time.Second

// endOrphans resets the TCP connections, and lets the other flows start again.
func (a *Agent) endOrphans(orphans []conntrack.Entry) error {
	if len(orphans) == 0 {
		return nil
	}
	time.AfterFunc(promptAgainAfter, func() {
		open, dumpErr := conntrack.Dump(conntrack.Mark(steer.Ended(a.cfg.Tunnel.Marks)), func(e *conntrack.Entry) bool { return e.Zone == 0 && e.Open() })
		_, err := prompt.Send(context.Background(), open)
		if err = errors.Join(dumpErr, err); err != nil {
			a.log.Warn("cannot reset idle connections of a deleted route", "error", err)
		}
	})
	// The IPv6 rules go with the last IPv6 route.
	return a.leaks.end(orphans, func(e conntrack.Entry) bool { return e.Original.Src.Is4() || a.wanted.Six != nil })
}
