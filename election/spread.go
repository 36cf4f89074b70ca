package election

import (
	"slices"
	"time"
)

const (
	// lossMemory is for how many SpreadDelays an unplanned loss of a VIP prolongs the wait: an hour by default. It is
	// also the longest wait.
	lossMemory = 60
	// turnsPerDelay gives the length of a member's turn: 2 s with a SpreadDelay of a minute.
	turnsPerDelay = 30
	// pauseTurns is the pause after any change of holder, in turns. It lets the network learn the new holder, and the
	// old holder fetch the VIP's connections.
	pauseTurns = 5
)

// unrest records the events that spreading waits after.
type unrest struct {
	changed  time.Duration   // when a VIP last changed its holder
	arrived  time.Duration   // when a voter last started, or was heard again after a silence
	losses   []time.Duration // when VIPs were lost without a handover, the oldest first
	retreats retreats        // when this member gave VIPs away because of its faults; several VIPs at once count as one
}

// SpreadTurn returns the length of a member's turn to move a VIP. Call Spread four times in that time.
func (c Config) SpreadTurn() time.Duration { return c.SpreadDelay / turnsPerDelay }

// Spread returns the moves that this member may begin now, the best first. The caller makes the first one whose heir
// accepts an Offer. pools and zones are as in Layout, and the pools have been the same since poolsSince.
//
// There are no moves until the group is whole and has been calm for SpreadDelay. The members then take turns, counted
// from the last change that all of them saw, so that one VIP moves at a time without a message to agree on it. If two
// members move at once all the same, a later move corrects the result.
func (m *Machine) Spread(now time.Duration, pools [][]string, zones Zones, poolsSince time.Duration) []Move {
	voters, turn := m.voters(), m.cfg.SpreadTurn()
	if turn <= 0 || len(voters) < m.cfg.Replicas || now < m.calmFrom(now) {
		return nil
	}
	since := now - max(m.unrest.changed, poolsSince) - pauseTurns*turn
	if since < 0 || voters[int(since/turn)%len(voters)] != m.cfg.ID || since%turn >= turn/2 {
		return nil
	}
	layout := Layout{Holders: map[string]string{}, Pools: pools, Zones: zones}
	for _, c := range m.contests {
		layout.Holders[c.vip] = c.holder.id
	}
	return slices.DeleteFunc(layout.Moves(m.cfg.ID, voters), func(move Move) bool {
		return now-m.contest(move.VIP).since < m.cfg.SpreadDelay
	})
}

// SpreadFailed records a move that did not succeed. It delays further moves as the loss of a VIP does.
func (m *Machine) SpreadFailed(now time.Duration) { m.noteLoss(now) }

// calmFrom returns when the group has been calm for long enough. The wait doubles with each loss after the first, so a
// host that keeps failing is soon given no more VIPs.
func (m *Machine) calmFrom(now time.Duration) time.Duration {
	last, wait := max(m.started, m.unrest.arrived), m.cfg.SpreadDelay
	counted, memory := 0, lossMemory*m.cfg.SpreadDelay
	for _, at := range m.unrest.losses {
		if now-at < memory {
			last, counted = max(last, at), counted+1
		}
	}
	for ; counted > 1 && wait < memory; counted-- {
		wait = min(2*wait, memory)
	}
	return last + wait
}

// noteLoss records an unplanned loss. Losses in quick succession count as one, because a host loses all its VIPs at once.
func (m *Machine) noteLoss(now time.Duration) {
	if m.cfg.SpreadDelay == 0 {
		return
	}
	u := &m.unrest
	u.losses = slices.DeleteFunc(u.losses, func(at time.Duration) bool { return now-at >= lossMemory*m.cfg.SpreadDelay })
	if n := len(u.losses); n > 0 && now-u.losses[n-1] < pauseTurns*m.cfg.SpreadTurn() {
		u.losses = u.losses[:n-1]
	}
	u.losses = append(u.losses, now)
}
