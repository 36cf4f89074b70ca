package conditions

import (
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/status"
)

// An outage is a fault that keeps a VIP's traffic from passing although the VIP has a holder, such as a host firewall that
// drops the tunnel's packets. This file decides when an outage has lasted long enough to appear in an EgressRoute's conditions.

const (
	// outageGrace is how long an outage must last before it changes the condition Ready. It gives a holder with a fault the time
	// to hand its VIP to a healthy gateway.
	outageGrace = 4 * time.Second
	// newHolderGrace is how long after a change of the holder no outage counts as lasting. The new holder may have found the
	// outage while it was a standby.
	newHolderGrace = 2 * time.Second
	// detectionTime is how long a new holder may need to detect an outage that the last holder had too.
	detectionTime = 12 * time.Second
)

// Outages tracks how long each VIP's traffic has been failing, across changes of its holder. The zero value is ready for use.
type Outages struct {
	episodes map[vipFault]episode
}

type vipFault struct {
	vip  netip.Addr
	kind cluster.Faults // one bit
}

// episode is a period in which the VIP's successive holders all had one kind of fault.
type episode struct{ first, last time.Time }

// Observe returns, by VIP, the outages at its present holder. It sets Lasting in those that are old enough to change a condition.
// s is this gateway's state. ownOutages are the outages that this gateway has, or would have as a holder.
//
// If another gateway holds a VIP, reportedFaults has the kinds of its faults, but not which routes they affect. Observe takes the
// routes from ownOutages. For example, the holder reports a firewall fault, and this gateway's firewall drops the route payments.
// Then payments counts as failing at the holder too. This assumes that both have the same fault: if this gateway were healthier,
// the holder would have handed the VIP over.
func (t *Outages) Observe(s ReplicaState, ownOutages []cluster.Outage, reportedFaults map[netip.Addr]cluster.Faults, now time.Time) map[netip.Addr][]cluster.Outage {
	found := map[netip.Addr][]cluster.Outage{}
	for _, v := range s.VIPs {
		holderFaults := reportedFaults[v.Addr]
		t.recordFaults(v.Addr, holderFaults, now)
		add := func(o cluster.Outage) {
			lasted := t.recordFaults(v.Addr, o.Fault, now)
			// o.Lasting is set already if detecting the outage took seconds. v.Since is when the holder last changed.
			o.Lasting = (o.Lasting || lasted >= outageGrace) && now.Sub(v.Since) >= newHolderGrace
			found[v.Addr] = append(found[v.Addr], o)
		}
		otherHolderCause := func(f cluster.Faults) string {
			return fmt.Sprintf("gateway %s holds %s, but cannot carry the traffic (%s): run kubectl sallyport status", v.Holder, v.Addr, f)
		}
		for _, o := range ownOutages {
			switch {
			// Skip an outage of other VIPs. If this gateway is the holder (Held), also skip one whose evidence is old (Stale).
			// Old evidence serves only to explain a fault that another holder reports.
			case !o.Affects(v.Addr), o.Stale && v.Held:
				continue
			case o.Fault == 0: // the cause is not on a gateway, so the outage applies to any holder
			case v.Held:
				o.Cause = fmt.Sprintf("node %s holds %s, but cannot carry the traffic: %s", s.Node, v.Addr, o.Cause)
			case o.Fault&^holderFaults == 0: // another gateway is the holder, and reports all faults of this outage
				o.Cause = otherHolderCause(o.Fault)
			default:
				continue
			}
			add(o)
		}
		if f := holderFaults & cluster.StoppingFaults; f != 0 { // these faults stop all routes of the VIP
			add(cluster.Outage{Harm: f.Of(v.Addr), Cause: otherHolderCause(f)})
		}
	}
	return found
}

// recordFaults records that the VIP's holder has the faults now. It returns the age of the oldest of their episodes. An episode
// continues if its fault is seen again within detectionTime.
func (t *Outages) recordFaults(vip netip.Addr, faults cluster.Faults, now time.Time) (longest time.Duration) {
	if t.episodes == nil {
		t.episodes = map[vipFault]episode{}
	}
	for rest := faults; rest != 0; rest &= rest - 1 { // for each bit that is set
		key := vipFault{vip, rest & -rest}
		e := t.episodes[key]
		if now.Sub(e.last) > detectionTime {
			e.first = now
		}
		e.last = now
		t.episodes[key] = e
		longest = max(longest, now.Sub(e.first))
	}
	return longest
}

// outage returns why the route's traffic through one of its VIPs cannot pass, or "". The Verdict is the new status of the route's
// condition Dropping: True, False or Unknown.
//
// After a failover, the new holder may not have detected the previous holder's outage yet. The route must not look healthy
// meanwhile. So for detectionTime, outage returns the previous message with Unknown. A VIP that keeps moving cannot prolong this
// wait, because it also ends once the condition has been Unknown for that long.
func (s ReplicaState) outage(r Route, vips []status.VIP, now time.Time) (cause string, _ Verdict) {
	before := r.Status.Programmed // as last written to the API; an outage makes this condition False, with reason TrafficDropped
	for _, v := range vips {
		for _, o := range s.Outages[v.Addr] {
			// If the route is already reported as not working, an outage need not have lasted.
			affectsRoute := o.Route == "" || o.Route == r.Name
			if affectsRoute && (o.Lasting || before.Status == False) {
				return o.Cause, True
			}
		}
	}
	holderMayNotKnowYet := func(v status.VIP) bool {
		age := now.Sub(v.Since)
		if d := r.Status.Dropping; d.Status == Unknown {
			age = max(age, now.Sub(d.Since))
		}
		if v.Held {
			return age < detectionTime
		}
		return age < detectionTime*3/2 // another holder reports a firewall fault some time after detecting it
	}
	reportedDrops := before.Reason == TrafficDropped && before.ObservedGeneration == r.Generation
	if reportedDrops && slices.ContainsFunc(vips, holderMayNotKnowYet) {
		return before.Message, Unknown
	}
	return "", False
}
