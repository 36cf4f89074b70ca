package election

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// This file explains to operators what is wrong with the election. Throughout, m.now is the present time, and heard is the time
// of another member's last message. A member is a gateway. The "seats" are the names of the members that may vote.

// abstainReason returns why this member neither votes nor campaigns, or "" if it takes part.
func (m *Machine) abstainReason() string {
	ms := &m.members
	switch {
	case m.leaving:
		return "it has resigned"
	case m.now < m.abstainEnds || m.mayHaveUnknownPromise(): // a restarted member has forgotten its promises
		return "it waits for any votes that it cast before to expire"
	case ms.duplicate.count >= 3 && m.now-ms.duplicate.heard <= m.memberTimeout(), m.now < m.nameTakenUntil:
		// Either this member has received at least three messages from another process with its name, the last one recently, or
		// the gossip layer has reported such a process (NameTaken).
		return "another member has its name"
	case !m.isVoter(m.cfg.ID):
		return "there are more gateways than --replicas"
	case m.outnumbered():
		return "its --replicas or --timing differs from the majority's"
	}
	return ""
}

// hasConfigMismatch reports whether p was heard recently and contradicts this member's configuration. Recently means within five
// leases, as in memberTimeout. The longer of the two members' leases counts, because a member with a longer one sends less often.
func (m *Machine) hasConfigMismatch(p *member) bool {
	const longest = 5 * time.Minute // memberTimeout of the slowest valid timing
	return p.mismatch != nil && m.now-p.heard <= min(max(m.memberTimeout(), 5*p.timing.Lease), longest)
}

// outnumbered reports whether more members contradict this member's configuration than share it. That keeps a member
// with, say, Replicas 1 among many with 3 from holding every VIP by itself.
func (m *Machine) outnumbered() bool {
	against, with := 0, 1 // this member agrees with itself
	for id, p := range m.members.known {
		if m.isLive(id) { // isLive implies a compatible configuration
			with++
		} else if m.hasConfigMismatch(p) {
			against++
		}
	}
	return against > with
}

// Problems returns what an operator has to fix, sorted. Each problem names the member and says how to fix it.
func (m *Machine) Problems() []string {
	ms := &m.members
	var problems []string
	add := func(format string, args ...any) { problems = append(problems, fmt.Sprintf(format, args...)) }
	var surplus []string // live members that have no vote, because there are more than --replicas
	for _, id := range slices.Sorted(maps.Keys(ms.known)) {
		p := ms.known[id]
		if m.hasConfigMismatch(p) && p.voterChange != (Change{}) { // p runs with --previous-members
			add("member %s: its --previous-members are not the --members of %s: its messages are ignored; correct either flag",
				id, m.cfg.ID)
		} else if m.hasConfigMismatch(p) && p.mismatch.replicas != m.cfg.Replicas {
			add("member %s: has replicas %d, %s has %d: its messages are ignored; give every member the same --replicas",
				id, p.mismatch.replicas, m.cfg.ID, m.cfg.Replicas)
		}
		if (m.isLive(id) || m.hasConfigMismatch(p)) && p.timing != m.cfg.Timing {
			add("member %s: has timing (%v), %s has (%v): a failover takes the longer lease; give every member the same --timing",
				id, p.timing, m.cfg.ID, m.cfg.Timing)
		}
		if own := m.vips(); m.isLive(id) && p.vipsComplete() && !slices.Equal(p.vips, own) {
			add("member %s: has another list of VIPs than %s%s%s: a VIP that some gateways lack may have no holder, or may not survive a failover; give every member the same --vip",
				id, m.cfg.ID, onlyIn(", with ", p.vips, own), onlyIn(", without ", own, p.vips))
		}
		if ms.seatsAssigned && m.isLive(id) && !m.exchangesVotesWith(id) {
			surplus = append(surplus, id)
		}
	}
	if ms.seatsAssigned && !m.leaving && !m.isVoter(m.cfg.ID) {
		surplus = append(surplus, m.cfg.ID)
		slices.Sort(surplus)
	}
	if len(surplus) > 0 {
		add("member %s: more than the %d replicas (%s) are known, so it neither votes nor holds; raise --replicas on every member, "+
			"or stop the extra gateway; if it replaces a dead voter, that voter is forgotten after %v",
			strings.Join(surplus, ", "), m.cfg.Replicas, strings.Join(ms.seats, ", "), m.cfg.ForgetAfter)
	}
	if ms.duplicate.count >= 3 && m.now-ms.duplicate.heard <= m.memberTimeout() {
		add("member %s: another member has the same name: both abstain; give every node its own --node-name", m.cfg.ID)
	}
	for _, id := range m.UnchangedVoters() { // the previous voters that may still run with the old --members
		if !m.isLive(id) && m.now-m.started > discoveryTime {
			add("member %s: is in --previous-members and does not answer, so a holder still needs a majority of the previous voters: "+
				"start it with the new flags; if it can never start again, finish the rollout and then remove --previous-members", id)
		}
	}
	if m.Alone() {
		add("member %s: runs alone, without a quorum, after `sallyport alone`: start the other gateways where they can reach it", m.cfg.ID)
	}
	if m.outnumbered() {
		add("member %s: its --replicas or --timing differs from the majority's, so it abstains; correct its configuration", m.cfg.ID)
	}
	for _, c := range m.vipStates {
		if m.now < c.foreignHolderUntil() { // a member with other voters, c.rival, holds the VIP
			add("VIP %s: is held by member %s, which counts other voters than %s: give every member the same --replicas, --members and --join", c.vip, c.rival.id, m.cfg.ID)
		}
		if owner := m.owner(c.vip); owner != "" {
			add("VIP %s: is the host address of member %s, so no gateway holds it: choose an unused address on the gateways' layer 2 network", c.vip, owner)
		}
	}
	slices.Sort(problems)
	return problems
}

// onlyIn returns word followed by the items of list that other lacks, or "" if there are none.
func onlyIn(word string, list, other []string) string {
	more := slices.DeleteFunc(slices.Clone(list), func(s string) bool { return slices.Contains(other, s) })
	if len(more) == 0 {
		return ""
	}
	return word + strings.Join(more, ", ")
}
