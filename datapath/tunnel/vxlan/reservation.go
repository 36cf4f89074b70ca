package vxlan

import (
	"context"
	"errors"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/datapath/tunnel"
)

// A slot is the number that stands for a VIP in a fwmark. A host's agent and gateway must give a VIP the same slot, so they
// record the slots in the kernel. Each slot is reserved by an ip rule that routes nothing, and has the slot as its fwmark and the
// VIP as its destination (Rule.ReservedFor).

// Reserve reserves a fwmark slot for each VIP of the caller's plan. A plan lists the ip rules and routes that the caller wants, and
// planFor computes it from an assignment of slots (Marks.Given). The returned Marks has the slot of every VIP on this host.
// A reserved slot must not change, because a connection keeps its mark for life. If the agent and the gateway reserve one slot at
// once, the rule that comes first in the kernel wins.
//
// Reserve works in rounds, and ends when a round has nothing to write. Each round reads the reservations from the kernel, passes
// them to planFor, and writes the reservation rules of the resulting plan. If there are too few slots, planFor returns an error,
// and a plan for the VIPs that have one.
//
// Two VIPs of different address families that are reserved at the same moment may get the same slot. That is harmless, because
// each family has its own rules and routes.
func (a *Applier) Reserve(ctx context.Context, marks tunnel.Marks, planFor func(tunnel.Marks) (tunnel.Plan, error)) (tunnel.Marks, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	var previousPlanErr error  // set if the previous round had too few slots
	for range 10 * maxRounds { // more rounds are needed only if agent and gateway reserve at the same moment
		list, err := a.conn.rules(unix.AF_UNSPEC)
		if err != nil {
			return marks, err
		}
		have := make([]tunnel.Rule, 0, len(list))
		for _, r := range list {
			have = append(have, r.Rule)
		}
		marks = marks.Reserved(have) // adds the kernel's reservations to marks.Given, where they win over other entries
		plan, err := planFor(marks)
		var reqs []request
		for _, r := range list { // delete first: a new reservation may be for the same slot
			if r.ReservedFor.IsValid() && plan.HasTable(r.Table) && !slices.Contains(plan.Rules, r.Rule) {
				reqs = append(reqs, deleteRule(r))
			}
		}
		for _, r := range plan.Rules {
			if r.ReservedFor.IsValid() && !slices.Contains(have, r) {
				reqs = append(reqs, addRule(r))
			}
		}
		// Stop if there is nothing to write. Too few slots get one more round first: marks.Given may still have slots that no
		// rule reserves any longer, so it is cleared below, which frees them.
		if len(reqs) == 0 && (err == nil || previousPlanErr != nil) {
			return marks, err
		}
		if previousPlanErr = err; previousPlanErr != nil {
			marks.Given = nil
		}
		if err := a.conn.change(ctx, reqs); err != nil {
			return marks, err
		}
	}
	return marks, errors.New("the slots of VIPs keep changing while they are claimed")
}

// Reserved returns a copy of marks whose Given includes all slots that are reserved on this host. It also returns the caller's own
// VIPs: those whose reservation rules point to the plan's routing tables.
func (a *Applier) Reserved(marks tunnel.Marks, plan tunnel.Plan) (tunnel.Marks, []netip.Addr, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	list, err := a.conn.rules(unix.AF_UNSPEC)
	var all []tunnel.Rule
	var vips []netip.Addr
	for _, r := range list {
		all = append(all, r.Rule)
		if r.ReservedFor.IsValid() && r.Mask == marks.Mask && plan.HasTable(r.Table) {
			vips = append(vips, r.ReservedFor)
		}
	}
	return marks.Reserved(all), vips, err
}
