package recorder

import (
	"context"
	"net/netip"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/datapath/flows"
	"github.com/sallyport/sallyport/gateway/audit"
	"github.com/sallyport/sallyport/snat"
)

// These methods are the Recorder's input. Package replication calls them with conntrack events, and with changes of each VIP's
// holder. They only queue an item for the goroutine that writes the audit log. On a nil Recorder they do nothing.

// QueueEvents queues the conntrack events of audited routes. It never waits for the disk.
func (a *Recorder) QueueEvents(batch []conntrack.Event) {
	if a == nil {
		return
	}
	directory, queueItem, queued := a.directory.Load(), item{at: time.Now()}, false
	a.queue.mu.Lock()
	for i := range batch {
		ev := &batch[i]
		// If the kernel has dropped events, note that in gaps. The writing goroutine then catches up from a dump of conntrack.
		if ev.Kind == conntrack.Lost {
			a.queue.gaps.dropped, a.queue.gaps.overrun, queued = true, true, true
			continue
		}
		if !directory.AuditsRoute(snat.RouteOf(ev.Entry.Mark)) { // the ct mark contains the route's ID
			continue
		}
		var ok bool
		if queueItem.seen, ok = a.observation(ev); ok {
			a.queue.put(&queueItem)
			queued = true
		}
	}
	a.queue.mu.Unlock()
	if queued {
		a.wake.Kick()
	}
}

// observation converts an event. It returns false if the event does not matter to the audit.
func (a *Recorder) observation(ev *conntrack.Event) (audit.Observation, bool) {
	e := &ev.Entry
	fromPod, fromPartner := &e.Original, &e.Reply // what each side sends
	sent, received := e.Sent, e.Received
	// In a cloud, the entry has a private address (an anchor) in place of the VIP. Anchors.VIP maps it back.
	obs := audit.Observation{
		ID: e.ID(), VIP: a.cfg.Anchors.VIP(e.VIP()), Route: snat.RouteOf(e.Mark), Replied: e.Status&conntrack.SeenReply != 0,
		Over: e.Over(), Reset: e.WasReset(), Callback: e.Callback(),
	}
	obs.Local = ev.Kind != conntrack.Destroyed && !replicated(ev)
	if obs.Callback { // if the partner has opened the connection, the two directions are swapped
		fromPod, fromPartner = fromPartner, fromPod
		sent, received = received, sent
		obs.CallerPort = fromPartner.SrcPort
	}
	// Key is the connection as the pod sees it, and Port is the VIP's port after SNAT. ICMP has no ports, so its ID stands in for
	// the source port, and its type and code for the destination port.
	switch fromPod.Protocol {
	case unix.IPPROTO_ICMP, unix.IPPROTO_ICMPV6:
		typeAndCode := uint16(fromPod.ICMPType)<<8 | uint16(fromPod.ICMPCode)
		obs.Key = audit.KeyOf(fromPod.Src, fromPod.Dst, fromPod.ICMPID, typeAndCode, fromPod.Protocol)
		obs.Port = fromPartner.ICMPID
	default:
		obs.Key = audit.KeyOf(fromPod.Src, fromPod.Dst, fromPod.SrcPort, fromPod.DstPort, fromPod.Protocol)
		obs.Port = fromPartner.DstPort
	}
	switch {
	case ev.Kind == conntrack.New:
		obs.Kind = audit.Began
	case ev.Kind == conntrack.Destroyed:
		obs.Kind, obs.Expired, obs.TrafficKnown = audit.Gone, e.Timeout == 0, e.Counted
		obs.Sent, obs.Received = audit.Traffic(sent), audit.Traffic(received)
	case obs.Over: // TCP has closed the connection, but its entry still exists
		obs.Kind = audit.Closed
	case ev.ByThisProcess, fromPod.Protocol == unix.IPPROTO_TCP && (obs.Local || e.TCPState > conntrack.TCPEstablished):
		return obs, false // new timeouts and TCP's other states would only fill the queue
	case obs.Replied:
		obs.Kind = audit.Answered
	default:
		return obs, false
	}
	return obs, true
}

// replicated reports whether other gateways have the connection: it is a copy itself, or replication sends it.
func replicated(ev *conntrack.Event) bool {
	scope := conntrack.Scope{VIP: ev.Entry.VIP(), Zone: ev.Entry.Zone}
	_, inSnapshots := scope.Flow(&ev.Entry)
	change, streamed := scope.Change(ev)
	isRestored := ev.Kind == conntrack.New && ev.ByThisProcess
	isStreamed := streamed && change.Op == flows.Put
	return inSnapshots || isStreamed || isRestored
}

// SetHolder records who holds a VIP.
func (a *Recorder) SetHolder(vip netip.Addr, holder string) {
	if a != nil {
		a.queue.add(item{at: time.Now(), kind: kindHolder, vip: vip, holder: holder})
		a.wake.Kick()
	}
}

// TookOver records that this gateway has taken a VIP from a holder that failed, whose last records may be lost.
func (a *Recorder) TookOver() {
	if a != nil {
		a.queue.add(item{at: time.Now(), kind: kindTookOver})
		a.wake.Kick()
	}
}

// HolderUnknown records that this gateway knows no holder of the VIP. That produces no record, so the writing goroutine is not woken.
func (a *Recorder) HolderUnknown(vip netip.Addr) {
	if a != nil {
		a.queue.add(item{at: time.Now(), kind: kindHolderUnknown, vip: vip})
	}
}

// Synced records that this standby's kernel has all of the holder's conntrack entries. It returns at once. The item must follow
// the events of those entries in the queue, so it is added only after the conntrack listener has been flushed.
func (a *Recorder) Synced(ctx context.Context, vip netip.Addr) {
	if a == nil {
		return
	}
	addSynced := a.queue.prepareSynced(vip) // the function does nothing if Unsynced is called first
	go func() {
		if a.listener().Flush(ctx) == nil {
			addSynced()
		}
	}()
}

// Unsynced records that this kernel may again lack some of the holder's conntrack entries.
func (a *Recorder) Unsynced(vip netip.Addr) {
	if a != nil {
		a.queue.addUnsynced(vip)
	}
}
