package election

import "time"

// A gateway (member) that has just started lacks the holder's conntrack entries, and would SNAT those connections to other source
// ports. So it becomes a candidate later than the members that have the entries. This plays no part in votes and promises.

// unsyncedWait is how much longer such a member waits. It is long enough that the members with the entries still come first if
// their hosts stall briefly.
const unsyncedWait = 500 * time.Millisecond

// ConntrackSynced tells the election's state machine that this member has received the VIP's conntrack entries. It returns what
// the caller must do next.
func (m *Machine) ConntrackSynced(now time.Duration, vip string) Ready {
	now = m.advance(now)
	if c := m.vipState(vip); c != nil {
		c.hasConntrack = true
	}
	m.doDueWork(now)
	return m.flush()
}

// unsyncedDelay returns the extra delay of this member's candidacy while it lacks the VIP's conntrack entries. Call it only if
// the VIP has had a holder, or an election that this member missed. Otherwise no member is known to have entries.
func (c *vipState) unsyncedDelay() time.Duration {
	if !c.m.cfg.ReplicatesConntrack || c.hasConntrack {
		return 0
	}
	// The standbys become candidates one after the other, Timing.Spread apart. 2*Replicas times Spread outlasts all their turns.
	return unsyncedWait + time.Duration(2*c.m.cfg.Replicas)*c.m.cfg.Timing.Spread
}
