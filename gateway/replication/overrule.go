package replication

import (
	"net/netip"
	"time"

	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/datapath/flows"
)

// This file connects the disputes (disputes.go) with the sweeper, the tombstones and the streams.

// Deleting tells the Mirror that this gateway is about to delete a conntrack entry by its own view.
func (m *Mirror) Deleting(e *conntrack.Entry) {
	p := m.replicatorOf(e)
	if p == nil || !p.following.Load() {
		return
	}
	if f, replicated := p.scope.Flow(e); replicated {
		p.disputes.add(time.Now(), f, false)
	}
}

// restoreDisputed writes back the flows that this gateway has deleted or refused as a standby, and that the last holder had until
// the end. Neither a crash nor a handover waits for a young dispute, so a VIP can move before the snapshot. It skips the flows
// that the tombstones still forbid, and reports whether there were any flows.
func (p *replicator) restoreDisputed() bool {
	changes := p.disputes.undecided()
	if len(changes) == 0 {
		return false
	}
	if err := (holderTable{p}).Adopt(changes); err != nil {
		p.recordRejection(err)
	}
	p.publisher.markLost() // no standby may resume: the kernel's events for these entries are not published
	return true
}

// reviewDisputes asks for the snapshots that are due, and ends the deleted pods' tombstones that are no longer needed.
func (m *Mirror) reviewDisputes(now time.Time) {
	disputedPods := map[netip.Addr]bool{}
	for _, p := range m.replicators {
		if p.reviewDisputes(now, disputedPods) == flows.ClosingGap {
			p.askAgain(now)
		}
	}
	m.tombstones.expire(now, disputedPods)
}

func (p *replicator) reviewDisputes(now time.Time, pods map[netip.Addr]bool) flows.Gap {
	t := &p.mirror.tombstones
	t.mu.RLock()
	defer t.mu.RUnlock()
	return p.disputes.review(now, t.has, pods)
}

// askAgain restarts the stream with a snapshot. It does not interrupt a snapshot, which would then never end on a large table.
func (p *replicator) askAgain(now time.Time) {
	p.mu.Lock()
	caughtUp := p.follower != nil && p.follower.Synced()
	p.mu.Unlock()
	if caughtUp && p.disputes.mayAsk(now) {
		p.log.Debug("fetching the connections again, because the holder has some that this gateway has deleted or refused")
		p.resync()
	}
}

// gap returns what this standby lacks of the flows that the holder has sent.
func (p *replicator) gap() flows.Gap {
	gap := max(flows.NoGap, flows.Gap(p.disputes.gap.Load()))
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.rejectsEntries() {
		return max(gap, flows.LastingGap)
	}
	return gap
}
