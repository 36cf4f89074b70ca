package election

import (
	"slices"
	"time"
)

// A voter promises a holder to support no other member for the length of a lease. A restart must not break that promise, so a
// member abstains at its start until any promise of its previous run has ended. This file works out how long that is, and what
// to store for it.

// Memory is what a member stores for its next run.
type Memory struct {
	// Promise is how long a promise of this member may last, and so how long its next run must abstain; 0 if that is not known.
	//
	// Danger: the stored value must never be too short. If a run has a longer lease than the last, the caller must replace or
	// delete the stored value before that run votes.
	Promise time.Duration `json:"promise,omitempty"`
	// Changed is set while the list of voters is being changed (see change.go), once all previous voters have been restarted with
	// the new list. It identifies the change. The next run could not find that out again, because a removed voter may have left
	// by then.
	Changed Change `json:"changed,omitzero"`
	// Reach says of each VIP whether it has been announced on its network. The VIPs that are Unannounced are left out.
	Reach map[string]Reach `json:"reach,omitempty"`
	// Distrusted are the VIPs that this member has had a fault with while it held them. Rebalancing does not return them to it.
	Distrusted []string `json:"distrusted,omitempty"`
}

// Memory returns what the caller should pass to the next run, as Config.PreviousRun.
func (m *Machine) Memory() (memory Memory) {
	memory.Reach = map[string]Reach{}
	for _, c := range m.vipStates {
		if c.reach != Unannounced {
			memory.Reach[c.vip] = c.reach
		}
		if c.distrusted {
			memory.Distrusted = append(memory.Distrusted, c.vip)
		}
	}
	if len(m.UnchangedVoters()) == 0 { // if no previous voter still runs with the old list
		memory.Changed = m.change()
	}
	if !m.mayHaveUnknownPromise() {
		memory.Promise = m.rules.abstention // how long a member with this run's timing must abstain
		if m.now < m.abstainEnds {          // m.now is the current time: the previous run's promise may still last
			memory.Promise = max(memory.Promise, m.previousRunPromise)
		}
	}
	return memory
}

// mayHaveUnknownPromise reports whether a promise of this member's previous run may still last, for an unknown time. That doubt
// arises if the previous run has stored no Memory.Promise. It ends in either of two ways:
//   - Config.LongestPreviousLease has passed since the start.
//   - The lease lengths of all voters are known. No holder relies on a promise for longer than its own lease.
func (m *Machine) mayHaveUnknownPromise() bool {
	if m.oldPromisesKnown || m.cfg.PreviousRun.Promise != 0 || m.now >= m.started+m.cfg.LongestPreviousLease {
		return false
	}
	// A voter's lease length is unknown if the list of voters (seats) is not full yet, or if that voter has never been heard.
	return len(m.members.seats) < m.cfg.Replicas || slices.ContainsFunc(m.members.seats, func(id string) bool {
		p := m.members.known[id]
		return id != m.cfg.ID && (p == nil || p.heard == 0)
	})
}

// waitOutPromise lengthens the abstention at this member's start. Say the member abstains for 1 s, and hears that another
// member's lease is 3 s. Its previous run may have promised that long, so it abstains until 3 s after its start. The call does
// nothing once the abstention is over and mayHaveUnknownPromise is false.
func (m *Machine) waitOutPromise(promise time.Duration) {
	if promise > m.previousRunPromise && (m.now < m.abstainEnds || m.mayHaveUnknownPromise()) {
		m.previousRunPromise = min(promise, maxLease)
		m.abstainUntil(m.started + m.previousRunPromise)
	}
}
