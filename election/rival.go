package election

import (
	"cmp"
	"slices"
	"time"
)

// The voters' promises rule out two holders of a VIP only among members that count the same voters, and whose clocks run.
// Where that fails, a second holder is a "rival", and the members that hear each other still end up with one holder:
//
//   - Nobody campaigns for a VIP while a member with other voters holds it.
//   - Of two holders, the one with precedence answers the other's heartbeat with an objection, and the other lets go.
//     A heartbeat alone deposes nobody, because it may be a replay.
//   - A holder lets go if a member with other voters goes on holding. That one cannot hear its objection.

const reasonRival = "another gateway holds it"

// rival is another holder of a VIP than the one that this member's voters have elected.
type rival struct {
	leadership
	foreign bool          // it counts other voters
	sent    time.Duration // Entry.Sent of its latest heartbeat
	since   time.Duration // when the present series of its heartbeats began
	until   time.Duration // when it counts as gone; 0 once that was handled
}

// StepNonVoter processes a message of a gateway that has no vote here, and does what has become due.
func (m *Machine) StepNonVoter(now time.Duration, msg Message) Ready {
	now = m.advance(now)
	m.run(now)
	// A gateway without a vote here counts other voters.
	m.watchRivals(now, msg, true)
	m.run(now)
	return m.flush()
}

// NameTaken makes this member abstain for a lease, starting with the next Tick or Step, because an older member has the same
// name. The other members ignore the younger namesake. But if it is its own only voter, it would still elect itself.
func (m *Machine) NameTaken() { m.nameTakenUntil = m.last + m.cfg.Timing.Lease }

// hasOtherVoters reports whether a known member has a different set of voters than this one.
func (m *Machine) hasOtherVoters(id string) bool {
	ms := &m.members
	p := ms.known[id]
	switch {
	// The two lists are the old and the new one of a planned change (see change.go).
	case m.Involves(p.change):
		return false
	// The sender has no vote here. That is certain only once the seats, this member's list of voters, are settled.
	case !m.isVoter(id):
		return ms.settled
	}
	// The lists can be compared only if the configuration names the voters, and no change is under way.
	return ms.named && len(p.voters) == len(ms.seats) && len(m.cfg.PreviousVoters) == 0 && !slices.Equal(p.voters, ms.seats)
}

// watchRivals looks in a message for signs of a second holder: its heartbeat, its Release or its objection. foreign is true if
// the sender has a different set of voters.
func (m *Machine) watchRivals(now time.Duration, msg Message, foreign bool) {
	if msg.From == m.cfg.ID {
		return
	}
	for _, c := range m.vipStates {
		// A new incarnation means that the rival has restarted, and so holds nothing.
		if c.rival.id == msg.From && c.rival.incarnation != msg.Incarnation {
			c.rival.until = min(c.rival.until, now)
		}
	}
	for _, e := range msg.Entries {
		c := m.vipState(e.VIP)
		switch {
		case c == nil:
		case e.Kind == Heartbeat && (foreign || c.stage == holding):
			c.onRival(now, msg, e, foreign)
		case e.Kind == Release && c.rival.by(msg.From, msg.Incarnation) && e.Term >= c.rival.term:
			c.rival.until = min(c.rival.until, now)
		// An objection is a Refuse that names its sender as Successor. It counts only if it answers a heartbeat that this run of
		// the member (For) has sent since it became the holder (Sent).
		case e.Kind == Refuse && e.Successor == msg.From && e.For == m.cfg.Incarnation && c.stage == holding && e.Sent >= c.since:
			c.resign(now, reasonRival)
		}
	}
}

// onRival processes a second holder's heartbeat. This member may give up the VIP, or object with a Refuse.
func (c *vipState) onRival(now time.Duration, msg Message, e Entry, foreign bool) {
	other := leadership{msg.From, msg.Incarnation, e.Term}
	r := &c.rival
	// Ignore a heartbeat that is late or replayed.
	if c.isReleased(other) || (r.leadership == other && e.Sent <= r.sent) {
		return
	}
	if now >= r.until {
		r.since = now
		c.heartbeatDue = c.stage == holding // gives the rival something to object to
	}
	lease := min(msg.Timing.Lease, maxLease)
	*r = rival{leadership: other, foreign: foreign, sent: e.Sent, since: r.since, until: now + lease}
	switch {
	case c.stage != holding:
		c.abandon(now, reasonRival)
	// The rival has gone on holding for two leases, so it does not hear objections.
	case foreign && now-r.since > 2*max(lease, c.m.cfg.Timing.Lease):
		c.resign(now, reasonRival)
	// Precedence goes to the holder with more voters, then to the higher term, then to the lower ID.
	case cmp.Or(cmp.Compare(c.m.cfg.Replicas, msg.Replicas), cmp.Compare(c.heldTerm, e.Term), cmp.Compare(msg.From, c.m.cfg.ID)) > 0:
		c.answer(msg, Entry{Kind: Refuse, Term: c.heldTerm, Sent: e.Sent, Wait: c.leaseUntil - now, Successor: c.m.cfg.ID})
	}
}

// foreignHolderUntil returns until when a member with other voters is known to hold the VIP.
func (c *vipState) foreignHolderUntil() time.Duration {
	if c.rival.foreign {
		return c.rival.until
	}
	return 0
}

// announceAfterRival adds a held VIP to Ready.Announce when a rival has gone, because neighbours may have learnt the rival's MAC.
func (c *vipState) announceAfterRival(now time.Duration) {
	if c.rival.until == 0 || now < c.rival.until {
		return
	}
	c.rival.until = 0
	if c.stage == holding {
		c.m.out.announce = append(c.m.out.announce, c.vip)
	}
}
