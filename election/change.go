package election

import (
	"hash/crc32"
	"slices"
	"strings"
	"time"
)

// This file changes the set of voters safely, like Raft's joint consensus. A member is one gateway in the election. To go from
// the voters a, b, c to a, b, d takes two rollouts:
//   - The first gives each member Config.Voters = a, b, d and Config.PreviousVoters = a, b, c. The member then needs a majority
//     of both lists, so its quorums overlap with those of members that still have the old list. Once a, b and c have all reported
//     the new list, and their earlier leases have ended, a majority of the new list is enough.
//   - The second removes Config.PreviousVoters.
//
// A list of voters is compared by its hash, the "digest". m.members.voterDigests has the digests of this member's previous (From)
// and present (To) voters. m.members.seatsFixed is true if Config.Voters names the voters. Otherwise the configuration gives only
// their number, Config.Replicas.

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
	return m.members.voterDigests
}

// Involves reports whether another member's change c concerns this member. It does if c starts from this member's voters, leads
// to them, or leads back to its previous voters, as a rollback does. Pass a message with such a change to Step, even if its
// sender has no vote.
func (m *Machine) Involves(c Change) bool {
	own := m.members.voterDigests
	sharesVoters := c.From == own.To || c.To == own.To || c.To == own.From
	return m.members.seatsFixed && c.To != 0 && sharesVoters
}

// voterCountFits reports whether the sender's configuration is compatible with this member's. If the sender is changing its
// voters, that change must concern this member (see Involves). Otherwise the sender must have as many voters as this member has
// now, or had before its own change.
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
	return p != nil && m.Involves(p.voterChange)
}

// isOutgoingVoter reports whether a change of the voters is under way, and id is not in the new list.
func (m *Machine) isOutgoingVoter(id string) bool {
	return len(m.cfg.PreviousVoters) > 0 && !slices.Contains(m.cfg.Voters, id)
}

// noteChange records from a message whether its sender p has switched to the new list of voters. It sets p.newVotersSince to the
// time from which p can hold no lease under the previous list alone, or to 0 while p still runs with that list.
func (m *Machine) noteChange(now time.Duration, p *member, msg Message) {
	p.voterChange = msg.Change
	if len(m.cfg.PreviousVoters) == 0 {
		return
	}
	// list is the digest of the sender's present voters, or 0 if the message does not show them.
	list := msg.Change.To
	if list == 0 {
		list = digest(msg.Voters)
	}
	switch {
	case msg.Leaving && len(m.cfg.PreviousVoters) == 1:
		// The only previous voter is stopping, and nobody could get a majority of that list until it is back. It has released its
		// VIPs, and is expected back with the new list, so it counts as having switched already.
		p.newVotersSince = now
	case list == 0: // only the periodic message lists the voters
	case list != m.members.voterDigests.To && msg.Change == (Change{}) && msg.Replicas != len(m.cfg.PreviousVoters):
		// The sender has neither the new list nor the previous one, whose length differs. So it is configured with only a number
		// of voters, and no names. That is no rollback, so p.newVotersSince stays.
	case list != m.members.voterDigests.To: // the sender has not switched yet, or was rolled back
		p.newVotersSince = 0
	case p.newVotersSince == 0: // the first message with the new list
		p.newVotersSince = now + max(m.previousRunPromise, msg.Timing.Lease) // a lease from before its restart may last until then
	}
}

// mayUseOldVoters reports whether a previous voter may still hold a lease from a majority of the previous voters alone.
func (m *Machine) mayUseOldVoters(id string) bool {
	if p := m.members.known[id]; p != nil {
		return p.newVotersSince == 0 || m.now < p.newVotersSince
	}
	// This member has received nothing from id since its own start. Assume that id has not switched, unless this member saw the
	// first rollout end before it restarted. It has then saved the change, and got it back as PreviousRun.Changed.
	return id != m.cfg.ID && m.cfg.PreviousRun.Changed != m.change()
}

// UnchangedVoters returns the previous voters that the first rollout of a change has not reached, as far as this member knows.
func (m *Machine) UnchangedVoters() []string {
	return slices.DeleteFunc(slices.Clone(m.cfg.PreviousVoters), func(id string) bool { return !m.mayUseOldVoters(id) })
}
