package election

import (
	"cmp"
	"slices"
	"time"
)

// A voter promises a holder to support no other member (gateway) for one lease. That rules out two holders of a VIP, but only
// if all members have the same list of voters, and no clock stops, as in a paused VM. Otherwise there can be a second holder, a
// "rival". A member "with other voters" is one whose list differs from this member's. Three rules leave one holder among the
// members that hear each other:
//
//   - Nobody campaigns for a VIP while a member with other voters holds it.
//   - Of two holders, the one with precedence answers the other's heartbeat with an objection, and the other lets go.
//     A heartbeat alone deposes nobody, because it may be a replay.
//   - A holder lets go if a rival with other voters keeps holding despite its objections, which evidently do not arrive.

const reasonRival = "another gateway holds it"

// rival is a second holder of a VIP, besides the one that this member's voters have elected. leadership has its name (id), its
// election term, and its incarnation, a random number for each run of its process.
type rival struct {
	leadership
	otherVoters bool          // it has another list of voters than this member
	sent        time.Duration // Entry.Sent of its latest heartbeat
	since       time.Duration // when the present series of its heartbeats began
	until       time.Duration // when it counts as gone; announceAfterRival then sets this to 0
}

// StepNonVoter processes a message of a gateway that has no vote here, and does what has become due.
func (m *Machine) StepNonVoter(now time.Duration, msg Message) Ready {
	now = m.advance(now)
	m.doDueWork(now)
	// The sender is not in this member's list of voters, so it must have another list: otherVoters is true.
	m.watchRivals(now, msg, true)
	m.doDueWork(now)
	return m.flush()
}

// NameTaken makes this member abstain for a lease, starting with the next Tick or Step, because an older member has the same
// name. The other members ignore this one anyway. But if it is the only voter in its own list, it could still elect itself.
func (m *Machine) NameTaken() { m.nameTakenUntil = m.now + m.cfg.Timing.Lease }

// hasOtherVoters reports whether a known member has a different set of voters than this one.
func (m *Machine) hasOtherVoters(id string) bool {
	ms := &m.members
	p := ms.known[id]
	switch {
	// If the two lists are the old and the new one of a planned change, they do not count as different (see change.go).
	case m.Involves(p.voterChange):
		return false
	// If the member has no vote here, it has other voters. That is certain only once the seats, this member's list of voters,
	// are settled.
	case !m.isVoter(id):
		return ms.seatsAssigned
	}
	// Otherwise compare the two lists. That is possible only if the configuration names the voters (seatsFixed), the member has
	// reported as many, and no change is under way.
	canCompare := ms.seatsFixed && len(p.voters) == len(ms.seats) && len(m.cfg.PreviousVoters) == 0
	return canCompare && !slices.Equal(p.voters, ms.seats)
}

// watchRivals looks in a message for signs of a second holder: its heartbeat, its Release or its objection. otherVoters is true
// if the sender has a different list of voters. Step also sets it for a sender that recordSender has rejected.
func (m *Machine) watchRivals(now time.Duration, msg Message, otherVoters bool) {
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
		// Only holders send heartbeats. The sender is a rival if it has other voters, or if this member holds the VIP too.
		case e.Kind == Heartbeat && (otherVoters || c.stage == holding):
			c.onRival(now, msg, e, otherVoters)
		case e.Kind == Release && c.rival.belongsTo(msg.From, msg.Incarnation) && e.Term >= c.rival.term:
			c.rival.until = min(c.rival.until, now)
		case c.stage == holding && c.isObjection(msg.From, e):
			c.resign(now, reasonRival)
		}
	}
}

// isObjection reports whether the entry is another holder's objection to this one. To rule out a replay, it must answer a
// heartbeat of this run of the process, sent since this member became the holder.
func (c *vipState) isObjection(from string, e Entry) bool {
	isFresh := e.For == c.m.cfg.Incarnation && e.Sent >= c.holderSince
	return e.Kind == Refuse && e.Objector == from && isFresh
}

// onRival processes a second holder's heartbeat. This member may give up the VIP, or object with a Refuse.
func (c *vipState) onRival(now time.Duration, msg Message, e Entry, otherVoters bool) {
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
	*r = rival{leadership: other, otherVoters: otherVoters, sent: e.Sent, since: r.since, until: now + lease}
	switch {
	case c.stage != holding:
		c.abandon(now, reasonRival) // ends this member's candidacy, if it has one
	// If the rival has kept holding for two leases, it does not hear objections.
	case otherVoters && now-r.since > 2*max(lease, c.m.cfg.Timing.Lease):
		c.resign(now, reasonRival)
	// Object if this member has precedence. It goes to the holder with more voters, then to the higher term, then to the lower
	// ID.
	case cmp.Or(cmp.Compare(c.m.cfg.Replicas, msg.Replicas), cmp.Compare(c.heldTerm, e.Term), cmp.Compare(msg.From, c.m.cfg.ID)) > 0:
		c.answer(msg, Entry{Kind: Refuse, Term: c.heldTerm, Sent: e.Sent, Wait: c.leaseUntil - now, Objector: c.m.cfg.ID})
	}
}

// foreignHolderUntil returns until when a member with other voters is known to hold the VIP.
func (c *vipState) foreignHolderUntil() time.Duration {
	if c.rival.otherVoters {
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
