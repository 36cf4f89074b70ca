package vxlan

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/internal/inet"
)

// routeOnlyPlan is a plan that was passed to ApplyRoutes: ip rules and kernel routes that do not lead into the tunnel.
// Examples are a gateway's routes to partners (package sourceroute), and an agent's blocking routes (package prohibit).
type routeOnlyPlan struct {
	tunnel.Plan
	needsRepair bool // the kernel may lack a part of it
}

// ApplyRoutes is Apply for a plan in which no route leads into the tunnel, so it needs no VXLAN device and no tunnel address.
// Routes through an interface that is missing or down are left out. The Applier keeps the plan until ApplyRoutes gets another
// one for the same tables, so that Watch, Repair and Pending can check it too.
func (a *Applier) ApplyRoutes(ctx context.Context, plan tunnel.Plan) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	isReplaced := func(p *routeOnlyPlan) bool { return p.Family == plan.Family && p.FirstTable == plan.FirstTable }
	a.routeOnly = slices.DeleteFunc(a.routeOnly, isReplaced)
	plan, errUnusable := usablePart(plan)
	p := &routeOnlyPlan{Plan: plan}
	if len(plan.Routes)+len(plan.Rules) > 0 {
		a.routeOnly = append(a.routeOnly, p)
	}
	return errors.Join(errUnusable, a.applyRouteOnly(ctx, p))
}

// Repair applies again the route-only plans of one address family that need it: their last apply has failed, or Watch has found
// a route or rule missing.
func (a *Applier) Repair(ctx context.Context, family inet.Family) (err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, p := range a.routeOnly {
		if p.needsRepair && p.Family == family {
			err = errors.Join(err, a.applyRouteOnly(ctx, p))
		}
	}
	return err
}

func (a *Applier) applyRouteOnly(ctx context.Context, p *routeOnlyPlan) error {
	plan, ourEnd, err := a.resolveDevices(p.Plan)
	if err == nil {
		err = a.applyTables(ctx, plan, ourEnd, a.lister(plan, ourEnd))
	}
	p.needsRepair = err != nil
	return err
}

// resolveDevices looks up the interfaces of a plan. It returns the plan without the routes whose interface is missing or down,
// and a localEnd that has only the interfaces' indexes.
func (a *Applier) resolveDevices(plan tunnel.Plan) (tunnel.Plan, localEnd, error) {
	ourEnd := localEnd{devices: map[string]int{}}
	names := []string{plan.SharedTableDevice}
	for _, r := range plan.Routes {
		names = append(names, r.Device)
	}
	for _, name := range names {
		if _, known := ourEnd.devices[name]; known || name == "" {
			continue
		}
		l, err := a.conn.link(name, 0)
		if err != nil && !errors.Is(err, unix.ENODEV) {
			return plan, ourEnd, fmt.Errorf("read interface %s: %w", name, err)
		}
		if !l.up {
			l.index = 0
		}
		ourEnd.devices[name] = l.index
	}
	lacksDevice := func(r tunnel.Route) bool { return r.Device != "" && ourEnd.devices[r.Device] == 0 }
	plan.Routes = slices.DeleteFunc(slices.Clone(plan.Routes), lacksDevice)
	return plan, ourEnd, nil
}

// lister returns the function that asks the kernel for the routes that a plan is compared with. In a table that belongs to
// other software (SharedTableDevice), those are only the routes with Sallyport's protocol number through that device. In
// Sallyport's own tables they are all routes.
func (a *Applier) lister(plan tunnel.Plan, ourEnd localEnd) routeLister {
	protocol := uint8(0) // any protocol
	if plan.SharedTableDevice != "" {
		protocol = tunnel.Protocol
	}
	return func(first, last, sizeHint int) ([]*kernelRoute, error) {
		all, err := a.conn.sortedRoutes(plan.Family.AF(), first, last, protocol, sizeHint)
		return slices.DeleteFunc(all, func(e *kernelRoute) bool {
			return plan.SharedTableDevice != "" && e.oif != ourEnd.devices[plan.SharedTableDevice]
		}), err
	}
}

// missingRequests returns the requests that would add the plan's missing ip rules and routes.
func (a *Applier) missingRequests(plan tunnel.Plan, ourEnd localEnd) (rules, routes []request, err error) {
	plan.Shortcut = nil // the ip rules that let unmarked packets skip ours only save time, so their absence is no fault
	rules, _, errRules := a.diffRules(plan)
	routes, _, err = diffRoutes(plan, ourEnd, a.lister(plan, ourEnd))
	return rules, routes, errors.Join(errRules, err)
}

// markForRepair marks the plans for which isAffected returns true as needing Repair, and reports whether there are any. The
// caller holds mu.
func (a *Applier) markForRepair(isAffected func(tunnel.Plan) bool) (found bool) {
	for _, p := range a.routeOnly {
		if isAffected(p.Plan) {
			p.needsRepair = true
			found = true
		}
	}
	return found
}

// markIfRoutesLost marks for Repair the plans that have routes through the interface and lack a route in the kernel. It reports
// whether there are any. The kernel removes routes without an event when their interface goes down or loses its last address.
// The caller holds mu.
func (a *Applier) markIfRoutesLost(name string) bool {
	return a.markForRepair(func(plan tunnel.Plan) bool {
		if !slices.ContainsFunc(plan.Routes, func(r tunnel.Route) bool { return r.Device == name }) {
			return false
		}
		plan, ourEnd, err := a.resolveDevices(plan)
		routes, _, _ := diffRoutes(plan, ourEnd, a.lister(plan, ourEnd))
		return err != nil || len(routes) > 0
	})
}
