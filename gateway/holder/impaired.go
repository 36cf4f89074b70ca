package holder

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/election"
	"github.com/sallyport/sallyport/internal/reconcile"
	"github.com/sallyport/sallyport/vip"
)

// A gateway is "impaired" for a VIP while its health checks find a fault that harms the VIP's traffic, such as a silent router.
// It stays eligible, because all gateways may have that fault, but it hands the VIP to a healthier gateway if there is one.
//
// One fault harms only a gateway that is about to take a VIP: a failure of the command that moves the VIP in a cloud.
// Faults.OfHolder leaves that one out.

const (
	// impairedCheckEvery is how often an impaired gateway looks for VIPs to hand over.
	impairedCheckEvery = 100 * time.Millisecond
	// waitForAllAnswers is how long a handover waits for the answers of all voters before it chooses an impaired successor.
	waitForAllAnswers = 500 * time.Millisecond
)

// SetFaults tells the election which faults harm each VIP's traffic on this host.
func (o *Owner) SetFaults(faults map[netip.Addr]cluster.Faults) {
	changed := o.watch.setFaults(faults)
	o.faultsRechecked.Store(true)
	if changed || o.watch.impaired() {
		o.impairedMoves.Kick()
	}
}

// ImpairedHolders returns a note for each VIP whose holder has told this standby of faults.
func (o *Owner) ImpairedHolders() (notes []cluster.Problem) {
	e := o.electionLoop
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, v := range o.watch.configured {
		if holder, faults := e.machine.HolderFaults(e.now(), v.Addr.String()); faults != 0 {
			notes = append(notes, cluster.HolderReportsFault.On(cluster.KindVIP.Named(v.Addr.String()), fmt.Sprintf(
				"its holder %s is impaired (%s): run `sallyport status` on that gateway's node", holder, faults)))
		}
	}
	return notes
}

// HolderFaults returns, by VIP, the faults that its holder has reported to this standby.
func (o *Owner) HolderFaults() map[netip.Addr]cluster.Faults {
	e := o.electionLoop
	e.mu.Lock()
	defer e.mu.Unlock()
	faultsByVIP := map[netip.Addr]cluster.Faults{}
	for _, v := range o.watch.configured {
		_, faultsByVIP[v.Addr] = e.machine.HolderFaults(e.now(), v.Addr.String())
	}
	return faultsByVIP
}

// MarkSynced tells the election that this host has received the VIP's conntrack entries.
func (o *Owner) MarkSynced(addr netip.Addr) {
	o.electionLoop.runOnLoop(func(now time.Duration) election.Ready {
		return o.electionLoop.machine.ConntrackSynced(now, addr.String())
	})
}

// handOverWhileImpaired hands VIPs to healthier gateways while faults of this host harm their traffic. It returns when stop
// ends, but first finishes the handovers that have begun. Those run under ctx.
func (o *Owner) handOverWhileImpaired(ctx, stop context.Context) {
	var moving sync.WaitGroup
	defer moving.Wait()
	// impairedMoves is a loop that runs Do after each Kick, and also every Resync.
	o.impairedMoves.Do = func(context.Context) error {
		o.impairedMoves.Resync = time.Minute
		if o.watch.impaired() {
			o.impairedMoves.Resync = impairedCheckEvery
		}
		for name, successors := range o.confirmedImpairedMoves() {
			addr := o.electionLoop.vips[name].Addr
			end, ok := o.handovers.begin(addr) // not ok if the VIP is already being handed over
			if !ok {
				continue
			}
			successor := o.chooseSuccessor(addr, successors)
			o.log.Warn("moving a VIP because this gateway is impaired",
				"vip", addr, "to", successor, "faults", o.watch.faultsOf(addr).String())
			moving.Go(func() {
				defer end()
				if _, err := o.handOver(ctx, o.electionLoop.vips[name], successorChoice{to: successor}); err != nil {
					o.log.Warn("cannot move the VIP away from this impaired gateway, will retry", "vip", addr, "error", err)
					reconcile.Pause(stop, time.Second)
				}
			})
		}
		return nil
	}
	_ = o.impairedMoves.RunNow(stop) // it has no error
}

// confirmedImpairedMoves returns the VIPs to hand over now, each with its possible successors. It does so only if a health check
// has just confirmed the faults, by calling SetFaults since the previous call of this function. Otherwise it asks for a check,
// and returns nil.
//
// Without that confirmation, a fault of one millisecond could move a VIP. The fault stays on record until the next routine
// health check, and the election would ask for a handover before then.
func (o *Owner) confirmedImpairedMoves() map[string][]string {
	justChecked := o.faultsRechecked.Swap(false)
	due := map[string][]string{}
	for name, successors := range o.electionLoop.impairedMoves() {
		addr := o.electionLoop.vips[name].Addr
		// Drop the successors that lack the VIP's conntrack entries, which Mirror replicates.
		isNotReady := func(successor string) bool { return o.cfg.Mirror.WhyNotReady(addr, successor) != "" }
		successors = slices.DeleteFunc(successors, isNotReady)
		// Check that the fault is still there, because the election learns of its end a moment later.
		harmed := o.watch.faultsOf(addr).OfHolder() != 0
		if harmed && len(successors) > 0 && !o.handovers.isActive(addr) {
			due[name] = successors
		}
	}
	if len(due) > 0 && !justChecked {
		o.cfg.Reassess() // runs the health checks, which call SetFaults
		return nil
	}
	return due
}

// whyTooImpaired decides, during a handover, whether a candidate's faults rule it out as the successor for now. It returns the
// reason, or "" if they do not. name is the candidate. accepted has the gateways that have agreed to take the VIP, including the
// candidate. voterCount includes the holder. waited is how long the handover has lasted, and it fails at timeout.
func (w successorChoice) whyTooImpaired(name string, accepted map[string]election.Health, holderFaults cluster.Faults, voterCount int, waited, timeout time.Duration) string {
	faults := accepted[name].Faults
	switch {
	case faults == 0, w.leaving && waited > timeout/2: // in the end, a stopping (leaving) holder takes any successor
		return ""
	// Refuse the candidate if the holder is healthier and can stay, or if another candidate is healthier.
	case !w.leaving && holderFaults.Compare(faults) < 0, !slices.Contains(election.Healthiest(accepted), name):
		return fmt.Sprintf("is impaired (%s), and another gateway is healthier: see `sallyport status` on its node", faults)
	case len(accepted) < voterCount-1 && waited < min(waitForAllAnswers, timeout/2): // a healthier gateway may still answer
		return fmt.Sprintf("is impaired (%s)", faults)
	}
	return ""
}

// impairedMoves returns the VIPs that the election wants moved off this impaired gateway, each with its possible successors.
func (e *electionLoop) impairedMoves() map[string][]string {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.machine.Retreats(e.now())
}

// setFaults reports whether the faults have changed.
func (w *watch) setFaults(faults map[netip.Addr]cluster.Faults) (changed bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, v := range w.configured {
		switch now := faults[v.Addr]; now {
		case w.faults[v.Addr]:
			continue
		case 0:
			w.log.Info("this gateway is no longer impaired", "vip", v.Addr)
		default:
			w.log.Warn("this gateway is impaired, and is the last choice for the VIP: see `sallyport status`",
				"vip", v.Addr, "faults", now.String())
		}
		changed = true
	}
	if w.faults = faults; changed {
		w.kick.Kick()
	}
	return changed
}

func (w *watch) faultsOf(addr netip.Addr) cluster.Faults {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.faults[addr]
}

// impaired reports whether this gateway would harm any VIP as its holder.
func (w *watch) impaired() bool {
	return slices.ContainsFunc(w.configured, func(v vip.VIP) bool { return w.faultsOf(v.Addr).OfHolder() != 0 })
}
