package vxlan

import (
	"context"
	"errors"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/datapath/tunnel"
)

// A slot is the number that stands for a VIP in a fwmark. A host's agent and gateway share the slots through the kernel: each
// reserves one by adding an ip rule that routes nothing, and has the VIP as its destination.

// Reserve reserves a fwmark slot for each VIP. It returns the marks with all slots that are then reserved on this host. A
// host's agent and gateway must agree on the slots, and a connection keeps the mark of its slot for life. If both reserve a
// slot at once, the kernel's order of the ip rules decides which reservation was first.
//
// Reserve works in rounds. Each round reads the reservations from the kernel, and passes them to planned. planned returns the
// plan with the reservation rules that the caller wants, and an error if the VIPs do not fit into the slots. The plan then
// covers those that have a slot. Reserve writes the differences, and ends when a round finds none. A rule is a reservation if
// its ReservedFor names a VIP.
//
// Two VIPs of different address families that are reserved at the same moment may get the same slot. That is harmless, because
// each family has its own rules and routes.
func (a *Applier) Reserve(ctx context.Context, marks tunnel.Marks, planned func(tunnel.Marks) (tunnel.Plan, error)) (tunnel.Marks, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	var full error             // the previous round's error that the VIPs do not fit
	for range 10 * maxRounds { // a round is wasted only if the other program reserves a new VIP at that moment
		list, err := a.conn.rules(unix.AF_UNSPEC)
		if err != nil {
			return marks, err
		}
		have := make([]tunnel.Rule, 0, len(list))
		for _, r := range list {
			have = append(have, r.Rule)
		}
		marks = marks.Reserved(have)
		plan, err := planned(marks)
		var reqs []request
		for _, r := range list { // delete first: a new reservation may be for the same slot
			if r.ReservedFor.IsValid() && plan.FirstTable <= r.Table && r.Table <= plan.LastTable && !slices.Contains(plan.Rules, r.Rule) {
				reqs = append(reqs, deleteRule(r))
			}
		}
		for _, r := range plan.Rules {
			if r.ReservedFor.IsValid() && !slices.Contains(have, r) {
				reqs = append(reqs, addRule(r))
			}
		}
		// If the VIPs do not fit, try once more without the slots in marks.Given that no rule reserves any longer. Give up only
		// if they do not fit in two rounds in a row.
		if len(reqs) == 0 && (err == nil || full != nil) {
			return marks, err
		}
		if full = err; full != nil {
			marks.Given = nil
		}
		if err := a.conn.change(ctx, reqs); err != nil {
			return marks, err
		}
	}
	return marks, errors.New("the slots of VIPs keep changing while they are claimed")
}

// Reserved returns the marks with all slots that are reserved on this host. It also returns the VIPs whose reservation rules
// point to the plan's tables, and so belong to the caller.
func (a *Applier) Reserved(marks tunnel.Marks, plan tunnel.Plan) (tunnel.Marks, []netip.Addr, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	list, err := a.conn.rules(unix.AF_UNSPEC)
	var all []tunnel.Rule
	var vips []netip.Addr
	for _, r := range list {
		all = append(all, r.Rule)
		if r.ReservedFor.IsValid() && r.Mask == marks.Mask && plan.FirstTable <= r.Table && r.Table <= plan.LastTable {
			vips = append(vips, r.ReservedFor)
		}
	}
	return marks.Reserved(all), vips, err
}
