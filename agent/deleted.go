package agent

import (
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

// deletedRoutes finds the orphans: the connections of routes that have left the view. The gateways drop their packets, but
// send no reset, because a gateway whose view lags cannot tell a deleted route from a new one. The agent has seen the
// route go.
type deletedRoutes struct {
	current map[string]*cluster.PlannedRoute
	unswept map[string]*cluster.PlannedRoute // deleted since the last sweep
	// had are the routes that each pod address has had. A connection outlasts its pod's selection.
	had map[netip.Addr][]string
}

// follow takes in the next plan.
func (d *deletedRoutes) follow(plan cluster.Plan) {
	if d.had == nil {
		d.had = map[netip.Addr][]string{}
		d.unswept = map[string]*cluster.PlannedRoute{}
	}
	maps.Copy(d.unswept, d.current)
	d.current = make(map[string]*cluster.PlannedRoute, len(plan.Routes))
	for i := range plan.Routes {
		d.current[plan.Routes[i].Name] = &plan.Routes[i]
		delete(d.unswept, plan.Routes[i].Name)
	}
	for _, pod := range plan.Pods {
		for _, r := range pod.Routes {
			if name := plan.Routes[r].Name; !slices.Contains(d.had[pod.Addr], name) {
				d.had[pod.Addr] = append(d.had[pod.Addr], name)
			}
		}
	}
}

// due reports whether a pod of this node may have orphans.
func (d *deletedRoutes) due() bool {
	for _, names := range d.had {
		if slices.ContainsFunc(names, d.isUnswept) {
			return true
		}
	}
	return false
}

func (d *deletedRoutes) isUnswept(name string) bool { return d.unswept[name] != nil }

// orphaned reports whether only deleted routes account for a steered connection. vip is zero if no route has it any more.
func (d *deletedRoutes) orphaned(e *conntrack.Entry, vip netip.Addr) bool {
	matches := func(to cluster.Destination) bool {
		return to.Matches(e.Reply.Src, cluster.Protocol(e.Original.Protocol), e.Reply.SrcPort)
	}
	among := func(routes map[string]*cluster.PlannedRoute) bool {
		return slices.ContainsFunc(d.had[e.Original.Src], func(name string) bool {
			r := routes[name]
			return r != nil && (!vip.IsValid() || slices.Contains(r.VIPs, vip)) && slices.ContainsFunc(r.Destinations, matches)
		})
	}
	return among(d.unswept) && (!vip.IsValid() || !among(d.current))
}

// swept forgets the deleted routes.
func (d *deletedRoutes) swept() {
	for addr, names := range d.had {
		d.had[addr] = slices.DeleteFunc(names, d.isUnswept)
	}
	clear(d.unswept)
}

// promptAgainAfter outlasts the second for which the fast path may still take a pod's answer past the rule that resets.
const promptAgainAfter = 2 * time.Second

// endOrphans resets the TCP connections, and lets the other flows begin anew.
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
