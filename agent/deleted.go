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
	missing  bool
	deleted  time.Time // when it last left the view; zero once that is swept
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
		h.missing = false
		current := routeVersion{r.VIPs, r.Destinations}
		h.versions = append(slices.DeleteFunc(h.versions, current.equal), current)
		h.versions = slices.Delete(h.versions, 0, max(0, len(h.versions)-versionsKept))
	}
	for _, h := range missing {
		if !h.missing {
			h.missing = true
			h.deleted = now
			begun = true
		}
	}
	return begun
}

// due reports whether the connections of a pod of this node have to be judged.
func (d *deletedRoutes) due() bool {
	for _, names := range d.had {
		if slices.ContainsFunc(names, d.graceIsOver) {
			return true
		}
	}
	return false
}

func (d *deletedRoutes) graceIsOver(name string) bool {
	at := d.routes[name].deleted
	return !at.IsZero() && d.now.Sub(at) >= deletionGrace
}

func (d *deletedRoutes) isGone(name string) bool {
	return d.routes[name].missing && d.graceIsOver(name)
}

// fate is what the deletion of routes means for a connection.
type fate int

const (
	untouched fate = iota
	orphaned       // only deleted routes account for it
	adopted        // a route still allows it, as after a renaming, but the gateways may have deleted its entry
)

// fateOf judges a steered connection. vip is zero if no route has it any more. There is no grace then, because the
// node's kernel route to that VIP is gone.
func (d *deletedRoutes) fateOf(e *conntrack.Entry, vip netip.Addr) fate {
	matches := func(to cluster.Destination) bool {
		return to.Matches(e.Reply.Src, cluster.Protocol(e.Original.Protocol), e.Reply.SrcPort)
	}
	accounts := func(v routeVersion) bool {
		return (!vip.IsValid() || slices.Contains(v.vips, vip)) && slices.ContainsFunc(v.destinations, matches)
	}
	var lost, allowed bool
	for _, name := range d.had[e.Original.Src] {
		if h := d.routes[name]; slices.ContainsFunc(h.versions, accounts) {
			lost = lost || d.graceIsOver(name) || (h.missing && !vip.IsValid())
			allowed = allowed || (vip.IsValid() && !d.isGone(name))
		}
	}
	switch {
	case !lost:
		return untouched
	case allowed:
		return adopted
	}
	return orphaned
}

// swept forgets the deletions whose grace is over.
func (d *deletedRoutes) swept() {
	for addr, names := range d.had {
		d.had[addr] = slices.DeleteFunc(names, d.isGone)
	}
	for name, h := range d.routes {
		if d.isGone(name) {
			delete(d.routes, name)
		} else if d.graceIsOver(name) {
			h.deleted = time.Time{}
		}
	}
}

// restoreAdopted prompts connections as after a failover. The pod's answer gives the holder a new entry.
func (a *Agent) restoreAdopted(connections []conntrack.Entry) {
	if err := a.sendPrompts(context.Background(), connections); err != nil {
		a.log.Warn("cannot recover idle connections of a replaced route", "error", err)
	}
}

// promptAgainAfter outlasts the second for which the fast path may still take a pod's answer past the rule that resets.
const promptAgainAfter = 2 * time.Second

// endOrphans resets the TCP connections, and lets the other flows start again.
func (a *Agent) endOrphans(orphans []conntrack.Entry) error {
	if len(orphans) == 0 {
		return nil
	}
	time.AfterFunc(promptAgainAfter, func() {
		open, dumpErr := conntrack.Dump(conntrack.Mark(steer.Ended(a.cfg.Tunnel.Marks)), func(e *conntrack.Entry) bool { return a.ctMarks.of(e) != 0 && e.Open() })
		_, err := prompt.Send(context.Background(), open)
		if err = errors.Join(dumpErr, err); err != nil {
			a.log.Warn("cannot reset idle connections of a deleted route", "error", err)
		}
	})
	// The IPv6 rules go with the last IPv6 route.
	return a.leaks.end(orphans, func(e conntrack.Entry) bool { return e.Original.Src.Is4() || a.wanted.Six != nil })
}
