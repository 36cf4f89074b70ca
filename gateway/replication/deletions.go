package replication

import (
	"context"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/flows"
	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/internal/reconcile"
)

// The holder does not send a conntrack entry twice, so a standby needs a new snapshot of all entries after other software has
// deleted one. A snapshot costs the holder a conntrack dump, so the reaction depends on the kind of deletion:
//
//   - Deletions by this gateway itself, and entries that expire, cause no snapshot.
//   - A CNI deletes the entries of its node's pods when they end, and kube-proxy those of UDP Services. That is routine, and the
//     connections are usually over. The replication stream continues, and restarts with a snapshot at most once in
//     routineResyncEvery.
//   - Any other deletion, such as a flush, is "damage". The stream ends at once, so the holder knows that this standby is not in
//     sync. The next stream is the "repair".
//
// Repairs begin at least repairEvery apart. A slow repair lengthens that interval to ten times its own duration, up to
// routineResyncEvery. If a repair begins at 0 s and ends at 1 s, the next one begins at 10 s or later.
const (
	routineResyncEvery = 30 * time.Second
	repairEvery        = 4 * time.Second
	flushDuration      = 200 * time.Millisecond // the least wait before a new snapshot, so that a flush can finish
)

// deletions tracks when other software has deleted a standby's conntrack entries, and when to fetch them again.
type deletions struct {
	damaged         bool // no snapshot has arrived since the last damage
	damagedAt       time.Time
	repeatedAt      time.Time // when damage last came within problemWindow of earlier damage; the status reports that
	repairBegan     time.Time
	nextRepair      time.Time
	routineResyncAt time.Time // when the stream restarts for routine deletions; in the past if no restart is planned
}

// noteDeletion is called for each entry that another program deletes while this gateway is a standby.
func (p *replicator) noteDeletion(f flows.Flow) {
	p.mu.Lock()
	alreadyRecorded := p.deletions.damaged && p.interrupt == nil // p.interrupt is nil while no stream is running
	p.mu.Unlock()
	if alreadyRecorded {
		return
	}
	// The tombstones know what has been removed from the cluster state, and have the current plan.
	t := &p.mirror.tombstones
	t.mu.RLock()
	gone := t.has(f)                         // its pod, route or callback no longer exists
	node, _ := t.currentPlan.NodeOf(f.Pod()) // the tunnel endpoint of the pod's node
	t.mu.RUnlock()
	switch {
	case gone: // the entry is not needed any more
	// It is routine if the flow's pod is on this node, or if the flow is an inbound one (a callback) to a UDP Service.
	case node == p.mirror.TunnelEndpoint(inet.FamilyOf(f.Pod())), f.Callback() && cluster.Protocol(f.Protocol) == cluster.UDP:
		p.planRoutineResync()
	default:
		p.noteDamage()
	}
}

func (p *replicator) planRoutineResync() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if d := &p.deletions; time.Now().After(d.routineResyncAt) {
		wait := max(flushDuration, time.Until(d.routineResyncAt.Add(routineResyncEvery)))
		d.routineResyncAt = time.Now().Add(wait)
		time.AfterFunc(wait, func() {
			p.mu.Lock()
			defer p.mu.Unlock()
			if !d.damaged { // otherwise the repair fetches a snapshot anyway
				p.endStream()
			}
		})
	}
}

func (p *replicator) noteDamage() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.hadAllFlows = false // this kernel no longer has all of the holder's flows
	p.endStream()
	d := &p.deletions
	switch {
	case d.damaged:
		return
	case time.Since(d.damagedAt) < problemWindow:
		d.repeatedAt = time.Now()
	default:
		p.log.Warn("another program has deleted replicated conntrack entries, fetching them again")
	}
	d.damaged = true
	d.damagedAt = time.Now()
}

// endStream interrupts the current replication stream from the holder. The caller holds p.mu.
func (p *replicator) endStream() {
	if p.interrupt != nil {
		p.interrupt()
		p.interrupt = nil
	}
}

// awaitRepair blocks until the next stream may begin, and reports whether that stream has damage to repair.
func (p *replicator) awaitRepair(ctx context.Context) bool {
	p.mu.Lock()
	d := p.deletions
	p.mu.Unlock()
	if d.damaged {
		reconcile.Pause(ctx, max(flushDuration, time.Until(d.nextRepair)))
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.deletions.repairBegan = time.Now()
	if d.damaged {
		p.deletions.nextRepair = time.Now().Add(repairEvery)
	}
	return d.damaged
}

// noteCaughtUp is called when a stream has caught up with the holder, and reports whether the table is free of damage. snapshot
// says whether the stream began with a snapshot. If damage remains, noteCaughtUp ends the stream, so that a repair follows. The
// caller holds p.mu.
func (p *replicator) noteCaughtUp(snapshot bool) bool {
	switch d := &p.deletions; {
	case !d.damaged:
	case snapshot && p.interrupt != nil: // the stream still runs, so no damage came during the snapshot
		d.damaged = false
		d.nextRepair = d.repairBegan.Add(min(max(repairEvery, 10*time.Since(d.repairBegan)), routineResyncEvery))
	default:
		p.endStream()
	}
	return !p.deletions.damaged
}
