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
	// Promise is how long a promise of this member may last; 0 if that is not known. Danger: before a run with a longer lease
	// votes, the caller must have replaced or deleted the stored value. Otherwise the run after it would abstain too briefly.
	Promise time.Duration `json:"promise,omitempty"`
	// Changed identifies a change of the list of voters (Config.PreviousVoters), once all previous voters have been restarted
	// with it. It is stored because the voters that have left since cannot confirm that again.
	Changed Change `json:"changed,omitzero"`
	// Reach says of each VIP whether it has been announced on its network. The VIPs that are Unannounced are left out.
	Reach map[string]Reach `json:"reach,omitempty"`
	// Distrusted are the VIPs for which this member has had a fault as the holder. They are not spread back to it.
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
	if len(m.UnchangedVoters()) == 0 {
		memory.Changed = m.change()
	}
	if !m.mayHaveUnknownPromise() {
		memory.Promise = m.rules.wait // how long a member with this run's timing must abstain
		if m.last < m.abstainEnds {   // m.last is the current time: the previous run's promise may still last
			memory.Promise = max(memory.Promise, m.earlierPromise)
		}
	}
	return memory
}

// mayHaveUnknownPromise reports whether this member's previous run may have made a promise of unknown length that still binds
// it. No holder relies on a promise for longer than its own lease, so the doubt ends once the timings of all voters are known.
func (m *Machine) mayHaveUnknownPromise() bool {
	if m.oldPromisesKnown || m.cfg.PreviousRun.Promise != 0 || m.last >= m.started+m.cfg.SlowestLease {
		return false
	}
	// A timing is unknown if a voter is missing from the list (seats), or has never been heard.
	return len(m.members.seats) < m.cfg.Replicas || slices.ContainsFunc(m.members.seats, func(id string) bool {
		p := m.members.known[id]
		return id != m.cfg.ID && (p == nil || p.heard == 0)
	})
}

// waitOutPromise makes a member that has not voted yet wait until a promise of its previous run has ended. promise is a length
// that such a promise may have had, such as the lease in another member's timing.
func (m *Machine) waitOutPromise(promise time.Duration) {
	if promise > m.earlierPromise && (m.last < m.abstainEnds || m.mayHaveUnknownPromise()) {
		m.earlierPromise = min(promise, maxLease)
		m.abstainUntil(m.started + m.earlierPromise)
	}
}
