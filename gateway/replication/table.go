package replication

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/datapath/flows"
)

// This file lets package stream, which carries the replication between gateways, read and write one VIP's conntrack entries.
// standbyTable is the adapter for a standby, and holderTable that for the holder. A flow is a connection in the form in which it
// is replicated. replicator.scope selects the VIP's entries.
//
// A gateway with an older cluster state may still send the flows of deleted pods, routes and callbacks. Mirror.tombstones records
// those deletions, and both adapters keep such flows out of the kernel.

// standbyTable is this kernel's conntrack table as a stream.Table.
type standbyTable struct {
	replicator *replicator
	writer     *conntrack.Writer
}

// Flows returns every conntrack entry of the VIP, also those that are not replicated in their present state. The standby
// compares them with the holder's snapshot, and deletes those that the holder lacks.
func (t *standbyTable) Flows() ([]flows.Flow, error) {
	t.replicator.disputes.beginSnapshot(time.Now())
	return t.replicator.scope.PossibleFlows()
}

// Live returns only the entries that are replicated flows now.
func (t *standbyTable) Live() ([]flows.Flow, error) { return t.replicator.scope.Flows() }

// Apply writes the changes to the kernel, but deletes the flows that the tombstones list. A flow's ct mark has the ID of its
// route, and the sender may use older IDs, so renumber updates them first. If the kernel refuses entries, as when its table is
// full, Apply records that and lets the stream go on.
func (t *standbyTable) Apply(changes []flows.Change) error {
	m := t.replicator.mirror
	defer m.changes.Add(uint64(len(changes)))
	m.tombstones.mu.RLock()
	defer m.tombstones.mu.RUnlock()
	m.tombstones.renumber(t.replicator.scope.VIP, changes)
	for i := range changes {
		if changes[i].Op != flows.Delete && m.tombstones.has(changes[i].Flow) {
			t.replicator.disputes.add(time.Now(), changes[i].Flow, true)
			changes[i].Op = flows.Delete
			continue
		}
		t.replicator.disputes.settle(&changes[i])
		if changes[i].Op != flows.Delete {
			m.OnReplicated(t.replicator.scope.VIP, changes[i].Flow) // tells package partners that this destination answers
		}
	}
	m.reportUnplanned(changes)
	err := t.replicator.scope.Apply(t.writer, changes, m.timeouts.Load().Standby)
	if errors.Is(err, conntrack.ErrClosed) {
		return err
	}
	if err != nil {
		t.replicator.recordRejection(err)
	}
	return nil
}

// holderTable is this kernel's conntrack table as a stream.Kernel.
type holderTable struct{ replicator *replicator }

func (h holderTable) Flows() ([]flows.Flow, error) { return h.replicator.scope.Flows() }

func (h holderTable) Flush(ctx context.Context) error { return h.replicator.mirror.flush(ctx) }

// Adopt writes flows that another gateway had, and whose packets pass through this holder from now on. Unlike standbyTable.Apply,
// it skips the flows that the tombstones list, instead of deleting them.
func (h holderTable) Adopt(changes []flows.Change) error {
	m := h.replicator.mirror
	defer m.changes.Add(uint64(len(changes)))
	m.tombstones.mu.RLock()
	defer m.tombstones.mu.RUnlock()
	m.tombstones.renumber(h.replicator.scope.VIP, changes)
	changes = slices.DeleteFunc(changes, func(c flows.Change) bool { return c.Op != flows.Delete && m.tombstones.has(c.Flow) })
	m.reportUnplanned(changes)
	w, err := conntrack.NewWriter()
	if err != nil {
		return err
	}
	defer w.Close()
	if err := h.replicator.scope.Adopt(w, changes, *m.timeouts.Load()); err != nil {
		h.replicator.recordRejection(err)
	}
	return nil
}

// reportUnplanned calls Config.OnUnplannedPod for each flow whose pod is missing from this gateway's plan (its routes with their
// pods), so that the gateway can add that pod. The caller holds the lock of the tombstones.
func (m *Mirror) reportUnplanned(changes []flows.Change) {
	for i := range changes {
		if c := &changes[i]; c.Op != flows.Delete {
			if _, planned := m.tombstones.currentPlan.NodeOf(c.Flow.Pod()); !planned {
				m.OnUnplannedPod(c.Flow.Pod())
			}
		}
	}
}
