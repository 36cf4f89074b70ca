package holder

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/election"
	"github.com/sallyport/sallyport/host/check"
	"github.com/sallyport/sallyport/host/status"
	"github.com/sallyport/sallyport/internal/boottime"
	"github.com/sallyport/sallyport/vip"
)

// This file has the Owner's read-only accessors, and what it adds to a gateway's status. The Owner runs the election
// (o.electionLoop), follows the host's interfaces (o.watch), and adds and removes the VIPs (o.leaseApplier).

// VIPs returns all VIPs, with their interfaces filled in. The key is the VIP's name in the election: its address as text.
func (o *Owner) VIPs() map[string]vip.VIP { return o.watch.vips() }

// Holdable returns the VIPs whose interfaces exist here now. It leaves out a VIP that is limited to other nodes, as by --vip
// ADDRESS,node=NAME.
func (o *Owner) Holdable() []vip.VIP { return o.watch.holdable() }

// Interfaces returns the host's interfaces as of the last change of an address, without listing them again. A gateway
// that only votes has none.
func (o *Owner) Interfaces() []vip.Interface { return o.watch.interfaces() }

// State returns the election's state of one VIP.
func (o *Owner) State(addr netip.Addr) election.Status { return o.electionLoop.State(addr) }

// States returns the election's state of every VIP.
func (o *Owner) States() []election.Status { return o.electionLoop.states() }

// Compare returns how this gateway's VIPs differ from those of the holders that started before it. The readiness check uses that
// to stop a rollout at the first gateway with a wrong configuration.
func (o *Owner) Compare() election.Comparison {
	o.electionLoop.mu.Lock()
	defer o.electionLoop.mu.Unlock()
	return o.electionLoop.machine.Compare()
}

// CanBeHeld reports whether the VIP can get a holder. This gateway or another live one must be configured with it, and no host
// may already use its address for something else.
func (o *Owner) CanBeHeld(addr netip.Addr) bool {
	if i := slices.IndexFunc(o.cfg.VIPs, func(v vip.VIP) bool { return v.Addr == addr }); i >= 0 {
		state := o.State(addr)
		// Two signs show that the address may be in use for something else:
		//   - A host or a router is known to have the address already. The VIP is then "occupied" (see occupant).
		//   - The VIP has a holder, but is still Unannounced. That holder is either probing the address by ARP or NDP, or has
		//     found that another host has it.
		return o.watch.occupied.of(o.cfg.VIPs[i]) == "" && (state.Reach != election.Unannounced || state.Holder == "")
	}
	o.electionLoop.mu.Lock()
	defer o.electionLoop.mu.Unlock()
	return o.electionLoop.machine.OthersHave(addr.String())
}

// HasQuorum reports whether a quorum has elected a holder for any VIP, as far as this gateway knows.
func (o *Owner) HasQuorum() bool {
	return slices.ContainsFunc(o.States(), func(s election.Status) bool { return s.Holder != "" })
}

// Changed returns a channel that is closed when the holder or term of any VIP next changes.
func (o *Owner) Changed() <-chan struct{} { return o.electionLoop.Changed() }

// HeldSince reports whether this gateway holds the VIP, and since when, on the clock of package boottime.
func (o *Owner) HeldSince(addr netip.Addr) (since time.Duration, held bool) {
	return o.electionLoop.heldSince(addr)
}

// TakenOver returns the held VIPs that this gateway took from a holder that had failed, and when it did.
func (o *Owner) TakenOver() map[string]time.Duration {
	o.electionLoop.mu.Lock()
	defer o.electionLoop.mu.Unlock()
	taken := map[string]time.Duration{}
	for name, record := range o.electionLoop.records {
		if at, is := record.UnplannedTakeover(o.cfg.Name); is {
			taken[name] = at
		}
	}
	return taken
}

// Periods returns the history of a VIP's holders as this gateway saw it.
func (o *Owner) Periods(addr netip.Addr) []election.Period { return o.electionLoop.periods(addr) }

// WasHeldOn reports whether a gateway on the node was seen to hold the VIP.
func (o *Owner) WasHeldOn(addr netip.Addr, node string) bool { return o.listings.wasHeldOn(addr, node) }

// stuckAfter is how long the election loop may go without a step before the gateway is unhealthy.
const stuckAfter = 10 * time.Second

// Healthy returns an error if the election or the loop of an announcer hangs.
func (o *Owner) Healthy() error {
	if _, _, lastStep := o.electionLoop.status(); lastStep != 0 && boottime.Now()-lastStep > stuckAfter {
		return fmt.Errorf("the election has been stalled for %v", boottime.Now()-lastStep)
	}
	for _, a := range o.announcers.all {
		if loop, has := a.(interface{ Stuck() error }); has && loop.Stuck() != nil {
			return loop.Stuck()
		}
	}
	return nil
}

// Describe adds the state of each VIP to a status, and the state of the announcers, which put the VIPs on the network.
func (o *Owner) Describe(s *status.Status) {
	o.electionLoop.mu.Lock()
	lease := o.electionLoop.machine.Lease()
	o.electionLoop.mu.Unlock()
	s.Lease = status.Lease{Seconds: lease.Length.Seconds(), Reason: lease.Reason, PauseSeconds: lease.Pause.Seconds()}
	assignErrors := o.leaseApplier.failures()
	now, boot := time.Now(), boottime.Now()
	states, transitions, _ := o.electionLoop.status()
	// The roster lists the gateways with their nodes, to show which nodes each VIP is limited to.
	gateways := o.roster()
	for _, state := range states {
		v := o.watch.current(o.electionLoop.vips[state.VIP])
		out := status.VIP{
			Addr: v.Addr, Inside: v.Via, Interface: v.Interface, Holder: state.Holder,
			Held:  state.Role == election.Holder && state.Until > boot,
			Since: now.Add(state.Since - boot), Term: state.Term, Voters: state.Recent, Replicas: o.cfg.Replicas,
			LeaseSeconds: max(0, state.Until-boot).Seconds(), HeartbeatSeconds: state.RTT.Seconds(), Transitions: transitions[state.VIP],
			Block: v.Block, WhyIneligible: state.Why, WhyNotAssigned: assignErrors[state.VIP],
			Nodes: gateways.describe(v), ExcludedByNode: o.watch.exclusions.excludes(v),
		}
		if out.Since.Before(o.started) { // this process knows nothing of the time before its start
			out.Since = o.started
		}
		o.electionLoop.describe(state.VIP, &out)
		s.VIPs = append(s.VIPs, out)
	}
	for _, a := range o.announcers.all {
		a.Describe(s)
	}
}

// Problems returns what keeps this gateway from holding VIPs or from voting.
func (o *Owner) Problems() []cluster.Problem {
	// occupied has the problems of the VIP addresses that this host uses for something else. LeftBehind reports those of the
	// other addresses that software such as keepalived has left here. o.listings reports the Nodes that list a VIP as their address.
	occupied, others := o.OccupiedProblems()
	leftBehind := check.LeftBehind(o.cfg.Host, others)
	problems := slices.Concat(o.watch.problems(), o.selectionProblems(), o.listings.problems(), occupied, leftBehind)
	problems = append(problems, o.cfg.Gossip.Problems()...)
	for _, text := range o.electionLoop.problems() {
		problems = append(problems, cluster.GatewaysDisagree.On(cluster.KindGateway.Named(o.cfg.NodeName), text))
	}
	return problems
}

// Notes returns a note for each setting of the election that has a drawback, but may be intended.
func (o *Owner) Notes() []cluster.Problem {
	notes := o.placementNotes()
	note := func(flag, message string) {
		notes = append(notes, cluster.VotersChanging.OnField(cluster.KindGateway.Named(o.cfg.NodeName), flag, message))
	}
	o.electionLoop.mu.Lock()
	defer o.electionLoop.mu.Unlock()
	// A change of the voters takes two rollouts: one adds --previous-members, and the next removes it. unchanged has the gateways
	// that the first has not reached yet.
	if unchanged := o.electionLoop.machine.UnchangedVoters(); len(unchanged) > 0 {
		note("--previous-members", "the voters are changing: restart "+strings.Join(unchanged, ", ")+" with the same --members and --previous-members, one at a time")
	} else if len(o.cfg.PreviousMembers) > 0 {
		note("--previous-members", "the voters have changed: stop the gateways that are not in --members, and remove the flag from the others, one at a time")
	}
	return notes
}
