package election

import (
	"hash/crc32"
	"slices"
	"strings"
	"time"
)

// This file changes the set of voters safely, like Raft's joint consensus. That takes two rollouts. In the first, each member
// gets the new voters and Config.PreviousVoters. It then needs a majority of both lists, so its quorums overlap with those of
// every other member. Once it has heard that no previous voter runs with the previous list any more, the new list is enough. The
// second rollout removes Config.PreviousVoters.
//
// A member is one gateway in the election. m.members.lists has the digests of this member's previous (From) and present (To)
// voters, and m.members.named is true if its configuration names the voters.

// Change identifies a change of the voters by the digests of the two lists. The zero value is no change.
type Change struct {
	From uint32 `cbor:"1,keyasint" json:"from"`
	To   uint32 `cbor:"2,keyasint" json:"to"`
}

// digest returns a hash of a list of voters. It is 0 only for an empty list.
func digest(voters []string) uint32 {
	if len(voters) == 0 {
		return 0
	}
	return max(1, crc32.ChecksumIEEE([]byte(strings.Join(slices.Sorted(slices.Values(voters)), "\x00"))))
}

// change returns the value of Message.Change for this member's messages. It is zero unless Config.PreviousVoters is set.
func (m *Machine) change() Change {
	if len(m.cfg.PreviousVoters) == 0 {
		return Change{}
	}
	return m.members.lists
}

// Involves reports whether the change leads from this member's voters or to them, or is the reverse of this member's own change.
// Pass a message with such a change to Step, even if its sender has no vote.
func (m *Machine) Involves(c Change) bool {
	own := m.members.lists
	return m.members.named && c.To != 0 && (c.From == own.To || c.To == own.To || c.To == own.From)
}

// voterCountFits reports whether the sender's number of voters fits this member's.
func (m *Machine) voterCountFits(msg Message) bool {
	if msg.Change != (Change{}) {
		return m.Involves(msg.Change)
	}
	return msg.Replicas == m.cfg.Replicas || (len(m.cfg.PreviousVoters) > 0 && msg.Replicas == len(m.cfg.PreviousVoters))
}

// exchangesVotesWith reports whether this member may exchange votes with id: id is a voter, or takes part in the change of the
// voters.
func (m *Machine) exchangesVotesWith(id string) bool {
	if m.isVoter(id) {
		return true
	}
	p := m.members.known[id]
	return p != nil && m.Involves(p.change)
}

// isOutgoingVoter reports whether the member is only one of the previous voters.
func (m *Machine) isOutgoingVoter(id string) bool {
	return len(m.cfg.PreviousVoters) > 0 && !slices.Contains(m.cfg.Voters, id)
}

// noteChange records from a message whether its sender runs with the previous list of voters or with the new one. It sets
// p.changedAt to the time from which the sender counts as changed, or to 0 if it does not.
func (m *Machine) noteChange(now time.Duration, p *member, msg Message) {
	p.change = msg.Change
	if len(m.cfg.PreviousVoters) == 0 {
		return
	}
	list := msg.Change.To
	if list == 0 {
		list = digest(msg.Voters)
	}
	switch {
	case msg.Leaving && len(m.cfg.PreviousVoters) == 1:
		// A sole voter has no majority while it restarts. It has released its VIPs, and is expected back with the new list.
		p.changedAt = now
	case list == 0: // this message does not say: only the periodic one lists the voters
	case list != m.members.lists.To && msg.Change == (Change{}) && msg.Replicas != len(m.cfg.PreviousVoters):
		// The sender has another list than the new one, but not as many voters as the previous one. It runs with the new number
		// of voters and no names for them. So it has not gone back to the previous voters, and nothing changes.
	case list != m.members.lists.To:
		p.changedAt = 0
	case p.changedAt == 0:
		p.changedAt = now + max(m.earlierPromise, msg.Timing.Lease) // a lease from its last run may last that long
	}
}

// mayUseOldVoters reports whether a previous voter may still hold a lease from a majority of the previous voters alone.
func (m *Machine) mayUseOldVoters(id string) bool {
	if p := m.members.known[id]; p != nil {
		return p.changedAt == 0 || m.last < p.changedAt
	}
	// A voter that was never heard may, unless this member's previous run has already seen the first rollout end.
	return id != m.cfg.ID && m.cfg.PreviousRun.Changed != m.change()
}

// UnchangedVoters returns the previous voters that the first rollout of a change has not reached, as far as this member knows.
func (m *Machine) UnchangedVoters() []string {
	return slices.DeleteFunc(slices.Clone(m.cfg.PreviousVoters), func(id string) bool { return !m.mayUseOldVoters(id) })
}
