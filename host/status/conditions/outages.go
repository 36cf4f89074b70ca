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
	// newHolderGrace is how long a new holder's outages do not count as lasting, because it may have found them while it was a
	// standby.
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

// Observe returns the outages that apply to each VIP at its present holder, and sets Lasting in those that have lasted.
// own are the outages that this gateway has or would have as a holder. reported has the faults that other holders report.
//
// Another holder reports only the kinds of its faults, not the affected routes. But it keeps its VIP only while no gateway is
// healthier, so this gateway has those faults too. This gateway's own outages of those kinds therefore show which routes are
// affected.
func (t *Outages) Observe(s ReplicaState, own []cluster.Outage, reported map[netip.Addr]cluster.Faults, now time.Time) map[netip.Addr][]cluster.Outage {
	found := map[netip.Addr][]cluster.Outage{}
	for _, v := range s.VIPs {
		theirs := reported[v.Addr]
		t.extend(v.Addr, theirs, now)
		add := func(o cluster.Outage) {
			lasted := t.extend(v.Addr, o.Fault, now)
			o.Lasting = (o.Lasting || lasted >= outageGrace) && now.Sub(v.Since) >= newHolderGrace
			found[v.Addr] = append(found[v.Addr], o)
		}
		ofHolder := func(f cluster.Faults) string {
			return fmt.Sprintf("gateway %s holds %s, but cannot carry the traffic (%s): run kubectl sallyport status", v.Holder, v.Addr, f)
		}
		for _, o := range own {
			switch {
			// Held means that this gateway is the holder. Old evidence (Stale) may only explain the fault of another holder.
			case !o.Affects(v.Addr), o.Stale && v.Held:
				continue
			case o.Fault == 0: // the cause is not on a gateway, so the outage applies to any holder
			case v.Held:
				o.Cause = fmt.Sprintf("node %s holds %s, but cannot carry the traffic: %s", s.Node, v.Addr, o.Cause)
			case o.Fault&^theirs == 0: // the other holder reports the same faults
				o.Cause = ofHolder(o.Fault)
			default:
				continue
			}
			add(o)
		}
		if f := theirs & cluster.StoppingFaults; f != 0 { // these faults stop all routes of the VIP
			add(cluster.Outage{Harm: f.Of(v.Addr), Cause: ofHolder(f)})
		}
	}
	return found
}

// extend records that the VIP's holder has the faults, and returns for how long its holders have had one of them.
func (t *Outages) extend(vip netip.Addr, faults cluster.Faults, now time.Time) (longest time.Duration) {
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

// outage returns why the route's traffic through one of its VIPs cannot pass, or "". The Verdict is the status of the condition
// Dropping. It is Unknown, with the previous message, while a new holder may not have detected the previous outage yet (see
// detectionTime). That wait also ends when the condition has been Unknown for as long, so a VIP that keeps moving cannot prolong
// it.
func (s ReplicaState) outage(r Route, vips []status.VIP, now time.Time) (cause string, _ Verdict) {
	before := r.Status.Programmed // as last written to the API
	for _, v := range vips {
		for _, o := range s.Outages[v.Addr] {
			// If the route is already reported as not working, an outage need not have lasted.
			if (o.Route == "" || o.Route == r.Name) && (o.Lasting || before.Status == False) {
				return o.Cause, True
			}
		}
	}
	mayNotKnowYet := func(v status.VIP) bool {
		age := now.Sub(v.Since)
		if d := r.Status.Dropping; d.Status == Unknown {
			age = max(age, now.Sub(d.Since))
		}
		if v.Held {
			return age < detectionTime
		}
		return age < detectionTime*3/2 // another holder reports a firewall fault some time after detecting it
	}
	if before.Reason == TrafficDropped && before.ObservedGeneration == r.Generation && slices.ContainsFunc(vips, mayNotKnowYet) {
		return before.Message, Unknown
	}
	return "", False
}
