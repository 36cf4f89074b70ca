//go:build linux

package apply

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/hostfirewall"
	"github.com/sallyport/sallyport/host/doctor"
	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/internal/netfilter"
	"github.com/sallyport/sallyport/internal/netfilter/nft"
	"github.com/sallyport/sallyport/internal/reconcile"
	"github.com/sallyport/sallyport/snat"
)

// firewallEvery is how often the host's own chains are checked. The kernel sends no events for iptables-legacy.
const firewallEvery = 5 * time.Second

// firewall keeps the accept rules for one of Sallyport's tables in the host's own firewall, and counts the packets that
// this firewall drops. It compares counters before and after the firewall's chains (package hostfirewall), and turns lasting
// drops into problems, notes and outages.
type firewall struct {
	accepts      hostfirewall.Accepts
	port         hostfirewall.Port // the UDP port of the VXLAN network for BGP and cloud VIPs; Number is 0 without one
	applier      *nft.Applier
	log          *slog.Logger
	loop         *reconcile.Loop
	skipCounters atomic.Bool // the table of drop counters is not wanted; see Filter.SkipDropCounters
	// keepsCounters has the families whose table of drop counters the loop maintains. A host's agent and gateway
	// share that table, and only its owner can update it. The other process may need it even if this one has no more traffic, so
	// a family is never removed from the map.
	keepsCounters map[inet.Family]bool

	mu                 sync.Mutex
	needsAccepts       map[inet.Family]bool         // by family, whether Sallyport's table lets any connection through
	vips               map[inet.Family][]netip.Addr // by family: the addresses that nodes tunnel to
	prefilteredDevices map[inet.Family][]string     // by family: devices whose packets the CNI has already filtered
	losses             map[inet.Family]*losses      // by family
	// suspectedAfter has, by a counter's name, the start of the last period in which that counter rose while the firewall dropped
	// pods' packets.
	suspectedAfter map[string]time.Time
}

// losses tracks the host firewall's drops in one address family, for each kind of packet.
type losses struct {
	kind [len(lossHooks)]loss // indexed by the kind of packet: see the constants below
	// counts are the present counters of this process's own table. countsAtLastPass is their last reading at which the firewall
	// still passed the gateway's forwarded packets. The difference shows which routes have had traffic since.
	counts, countsAtLastPass map[string]netfilter.Counts
	// arrivedAtLastPass is the value of the counter snat.Arrived when a tunnel packet last passed the firewall. That counter has
	// only the tunnel packets from nodes, and none of a port scan.
	arrivedAtLastPass netfilter.Counts
	readAt            time.Time // when counts was read
}

// The kinds of packet whose losses are counted.
const (
	forwarded = iota // packets of selected pods, in both directions, at the forward hook
	inZone           // those of forwarded that a gateway carries for a VIP, in its conntrack zone
	fromPods         // those of inZone that come out of the tunnel
	received         // the tunnel's outer packets, at the input hook
	sent             // the tunnel's outer packets, at the output hook
)

// lossHooks has, for each kind of packet, the hook at which other programs' rules may drop it.
var lossHooks = [...]netfilter.Hook{
	forwarded: netfilter.ForwardFilter, inZone: netfilter.ForwardFilter, fromPods: netfilter.ForwardFilter, received: netfilter.InputFilter, sent: netfilter.OutputFilter,
}

func newFirewall(accepts hostfirewall.Accepts, applier *nft.Applier, log *slog.Logger) *firewall {
	w := &firewall{
		accepts: accepts, applier: applier, log: log, keepsCounters: map[inet.Family]bool{}, suspectedAfter: map[string]time.Time{},
		needsAccepts: map[inet.Family]bool{}, vips: map[inet.Family][]netip.Addr{}, prefilteredDevices: map[inet.Family][]string{}, losses: map[inet.Family]*losses{inet.IPv4: {}, inet.IPv6: {}},
	}
	w.loop = reconcile.New("firewall", log, w.reconcileOnce)
	w.loop.Resync = firewallEvery
	w.loop.Retry = firewallEvery
	w.loop.Failure = "cannot add accept rules: the host's firewall may drop the traffic of selected pods"
	w.loop.FailureLevel = slog.LevelWarn
	return w
}

// want records what Sallyport's table needs from the host's firewall. It wakes the loop if the VIPs have changed, or if the table
// has begun or ceased to let connections through.
func (w *firewall) want(table netfilter.Table) {
	// The table passes traffic if it selects a pod, or if it marks connections. It marks inbound ones even without a selected
	// pod, because a partner may connect to any pod.
	passesTraffic := slices.ContainsFunc(table.Classifiers, func(c netfilter.Classifier) bool { return len(c.Sources) > 0 }) ||
		slices.ContainsFunc(table.Chains, func(c netfilter.Chain) bool { return slices.ContainsFunc(c.Rules, setsConnMark) })
	w.mu.Lock()
	before, known := w.needsAccepts[table.Family]
	same := known && before == passesTraffic && slices.Equal(w.vips[table.Family], table.VIPs)
	w.needsAccepts[table.Family], w.vips[table.Family], w.prefilteredDevices[table.Family] = passesTraffic, table.VIPs, table.PrefilteredDevices
	w.mu.Unlock()
	if !same {
		w.loop.Kick()
	}
}

func setsConnMark(r netfilter.Rule) bool {
	_, is := r.Action.(netfilter.SetConnMark)
	return is
}

// reconcileOnce is the loop's run: it adds missing accept rules, keeps the table of drop counters, and reads the counters.
func (w *firewall) reconcileOnce(ctx context.Context) error {
	w.mu.Lock()
	needsAccepts, vips, prefilteredDevices := maps.Clone(w.needsAccepts), maps.Clone(w.vips), maps.Clone(w.prefilteredDevices)
	w.mu.Unlock()
	var failure error
	if w.port.Number != 0 {
		failure = w.port.Keep(ctx)
	}
	for family, passesTraffic := range needsAccepts {
		accepts := w.accepts
		accepts.Inlets = prefilteredDevices[family]
		err := accepts.Keep(ctx, family, passesTraffic, vips[family]...)
		w.keepsCounters[family] = w.keepsCounters[family] || (passesTraffic && !w.skipCounters.Load())
		if w.keepsCounters[family] {
			err = errors.Join(err, w.keepCounting(ctx, family))
		}
		switch {
		case err != nil:
			failure = err
		case family == inet.IPv6 && !passesTraffic && !w.keepsCounters[family]: // most hosts never have an IPv6 route
			w.forget(family)
		}
	}
	w.count(ctx)
	return failure
}

func (w *firewall) keepCounting(ctx context.Context, family inet.Family) error {
	err := w.applier.Apply(ctx, hostfirewall.Counting(w.accepts.Tunnel, family))
	if errors.Is(err, nft.ErrNotPermitted) { // the host's other program owns the table, and keeps it
		return nil
	}
	return err
}

// pending returns the accept rules and counters of a family that are missing in the kernel. It returns nothing if the last
// attempt to add them has failed, because the host's own rules may well accept the traffic. The method problems reports that
// failure.
func (w *firewall) pending(ctx context.Context, family inet.Family) (found []netfilter.Pending) {
	if w.loop.Err() != nil {
		return nil
	}
	if w.port.Number != 0 {
		found = w.port.Pending(ctx)
	}
	w.mu.Lock()
	needsAccepts := w.needsAccepts[family]
	vips := w.vips[family]
	accepts := w.accepts
	accepts.Inlets = w.prefilteredDevices[family]
	w.mu.Unlock()
	if !needsAccepts {
		return found
	}
	found = append(found, accepts.Pending(ctx, family, vips...)...)
	if w.skipCounters.Load() {
		return found
	}
	counters, _ := w.applier.Pending(ctx, hostfirewall.Counting(accepts.Tunnel, family), nil) // reconcileOnce reports a failure
	return append(found, counters...)
}

// forget stops checking a family that needs no accept rules.
func (w *firewall) forget(family inet.Family) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.needsAccepts[family] {
		delete(w.needsAccepts, family)
	}
}

func (w *firewall) problems() []cluster.Problem {
	w.mu.Lock()
	defer w.mu.Unlock()
	var problems []cluster.Problem
	if err := w.loop.Err(); err != nil {
		problems = append(problems, cluster.FirewallNotOpened.On(doctor.HostFirewall, err.Error()+": will retry"))
	}
	if w.needsAccepts[inet.IPv6] {
		problems = append(problems, w.reversePathProblems()...)
	}
	for _, d := range w.describeDrops(func(l *losses, kind int) bool {
		// Report each kind of packet that is dropped completely, with three exceptions:
		//   - forwarded is reported by the method notes instead.
		//   - fromPods is left out if inZone, which includes it, is reported.
		//   - received is reported only if the drops include packets from nodes.
		return kind != forwarded && l.kind[kind].dropsAll() && (kind != fromPods || !l.kind[inZone].dropsAll()) && (kind != received || w.fromNodes(l))
	}) {
		p := cluster.FirewallDrops.On(doctor.HostFirewall, d.String())
		p.Harm = w.affectedTraffic()
		problems = append(problems, p)
	}
	return problems
}

// fromNodes reports whether the dropped tunnel packets include some from the cluster's nodes. Only a gateway, whose table is
// snat.TableName, has to check. On an agent it is always true, because the agent's own rules have already dropped the tunnel
// packets of unknown senders.
func (w *firewall) fromNodes(l *losses) bool {
	return w.accepts.Table != snat.TableName || l.counts[snat.Arrived] != l.arrivedAtLastPass
}

// affectedTraffic returns the traffic that a blocking firewall harms. If one address family still works, that is only the other
// family. A family works if a tunnel packet has lately come in, and none of its VIP or tunnel traffic is blocked.
func (w *firewall) affectedTraffic() cluster.Harm {
	for family, l := range w.losses {
		passes := l.kind[received].passCount > 0 && time.Since(l.kind[received].lastPassAt) < lossGrace
		if passes && !l.kind[inZone].blocked() && !l.kind[fromPods].blocked() && !l.kind[received].blocked() && !l.kind[sent].blocked() {
			return cluster.Firewall.OfFamily(family.Other())
		}
	}
	return cluster.Firewall.OfAll()
}

// outages returns the outages that the firewall causes. If it drops all tunnel packets of an address family, that is one outage.
// If it drops all forwarded packets, there is an outage for each route that has had traffic since a packet last passed. Idle
// routes get none, because a firewall may deny just one route's destinations.
func (w *firewall) outages(routes []cluster.PlannedRoute) (outages []cluster.Outage) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for family, l := range w.losses {
		o := cluster.Outage{Harm: cluster.Firewall.OfFamily(family), Lasting: true}
		switch {
		case (l.kind[received].isOutage() && w.fromNodes(l)) || l.kind[sent].isOutage():
			o.Stale = min(time.Since(l.kind[received].lastDropAt), time.Since(l.kind[sent].lastDropAt)) > outageStaleAfter
			o.Cause = fmt.Sprintf("the host's firewall drops the tunnel's packets: accept UDP port %d", w.accepts.Tunnel.Port)
			outages = append(outages, o)
		// fromPods is checked on its own, because a partner's keepalives may still pass, and count in inZone.
		case l.kind[inZone].isSteady(time.Now()) || l.kind[fromPods].isSteady(time.Now()):
			o.Cause = "the host's firewall drops the route's packets: accept forwarded traffic from and to interface " + w.accepts.Tunnel.Device
			for _, r := range routes {
				if counter := snat.RouteCounter(r.ID); l.counts[counter] != l.countsAtLastPass[counter] {
					o.Route = r.Name
					outages = append(outages, o)
				}
			}
		}
	}
	return outages
}

// notes returns a note if all forwarded packets of the node's selected pods are dropped. It is no problem, because the cause may
// be intended: a NetworkPolicy looks the same while only denied pods send.
func (w *firewall) notes() (notes []cluster.Problem) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, d := range w.describeDrops(func(l *losses, kind int) bool { return kind == forwarded && l.kind[kind].dropsAll() }) {
		notes = append(notes, cluster.FirewallOrPolicyDrops.On(doctor.HostFirewall, d.String()))
	}
	return notes
}

// reversePathProblems reports firewalld's default filter for IPv6. That filter drops at prerouting, where nothing is counted.
func (w *firewall) reversePathProblems() (problems []cluster.Problem) {
	chains, err := nft.StrictReversePath()
	if err != nil {
		w.log.Warn("the host's firewall cannot be read", "error", err)
	}
	for _, chain := range chains {
		problems = append(problems, cluster.FirewallReversePath.On(doctor.HostFirewall,
			"a strict reverse-path filter drops the packets of IPv6 VIPs, in "+chain+
				": set IPv6_rpfilter=loose in /etc/firewalld/firewalld.conf (no, "+
				"if firewalld does not know loose) and restart firewalld").HarmingFamily(inet.IPv6))
	}
	return problems
}

// count reads the counters and updates the losses.
func (w *firewall) count(ctx context.Context) {
	w.mu.Lock() // also for the readings, because an older one must not follow a newer one
	defer w.mu.Unlock()
	for family, l := range w.losses {
		earlier := l.counts
		counts, err := w.applier.CountersOf(ctx, hostfirewall.CountingName, family)
		if err == nil && len(counts) > 0 {
			l.counts, err = w.applier.CountersOf(ctx, w.accepts.Table, family)
		}
		if err != nil {
			continue // the status reports it
		}
		now := time.Now()
		w.noteSuspects(earlier, l.counts, l.readAt)
		l.readAt = now
		for kind, hook := range lossHooks {
			// The shared table counts the tunnel's outer packets. Forwarded packets are counted in this process's own table.
			lost, passed := hostfirewall.Dropped(counts, hook)
			if kind == forwarded || (kind == inZone && w.accepts.Table == snat.TableName) {
				lost, passed = hostfirewall.Dropped(l.counts, hook)
			}
			if kind == fromPods {
				lost, passed = hostfirewall.DroppedFromPods(l.counts)
			}
			kindLoss := &l.kind[kind]
			kindLoss.record(lost, passed, now)
			// If the drops have ended and the host's rules have changed, the firewall was repaired, so forget the drops. A digest
			// shows the change, but has to list all rules. That is too costly for forwarded, which a NetworkPolicy can drop for
			// ever.
			if kind != forwarded && kindLoss.needsRulesDigest(now) {
				if rules, err := nft.Digest(hook, family); err == nil {
					kindLoss.forgetIfRulesChanged(rules^hostfirewall.LegacyDigest(ctx, family), now)
				}
			}
		}
		if !l.kind[received].blocked() {
			l.arrivedAtLastPass = l.counts[snat.Arrived]
		}
		if !l.kind[inZone].blocked() && !l.kind[fromPods].blocked() {
			l.countsAtLastPass = l.counts
		}
	}
}

// noteSuspects updates suspectedAfter from two readings, of which the earlier is from the time since.
func (w *firewall) noteSuspects(earlier, counts map[string]netfilter.Counts, since time.Time) {
	before, _ := hostfirewall.DroppedFromPods(earlier)
	if dropped, _ := hostfirewall.DroppedFromPods(counts); earlier == nil || dropped <= before {
		return
	}
	for name := range counts {
		if counts[name] != earlier[name] {
			w.suspectedAfter[name] = since
		}
	}
}

// forwardKind returns the kind of forwarded packets that describes their drops best.
func (l *losses) forwardKind() int {
	for _, kind := range []int{inZone, fromPods} {
		if l.kind[kind].dropsAll() {
			return kind
		}
	}
	return forwarded
}

// dropped returns the recent losses, with the chains that may have caused them. With onlyIfAllDropped, it leaves out the kinds
// of which some packets pass.
func (w *firewall) dropped(ctx context.Context, onlyIfAllDropped bool) (found []doctor.Dropped) {
	w.count(ctx)
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.describeDrops(func(all *losses, kind int) bool {
		l := &all.kind[kind]
		if kind <= fromPods && kind != all.forwardKind() {
			return false // forwarded, inZone and fromPods count the same drops
		}
		return l.dropCount != l.ignoredDrops && (!onlyIfAllDropped || l.dropsAll()) // ignoredDrops are too old to report
	})
}

// describeDrops returns the drops of the packet kinds for which include is true, with the chains that may have caused them. The
// caller holds w.mu.
func (w *firewall) describeDrops(include func(l *losses, kind int) bool) (found []doctor.Dropped) {
	for kind, hook := range lossHooks {
		var packets uint64
		for _, l := range w.losses {
			if include(l, kind) {
				packets += l.kind[kind].dropCount - l.kind[kind].ignoredDrops
			}
		}
		if packets == 0 {
			continue
		}
		chains, err := nft.DroppingChains(hook)
		if err != nil {
			w.log.Warn("the host's firewall cannot be read", "error", err)
		}
		if chains = append(chains, hostfirewall.LegacyChains(hook)...); len(chains) == 0 && err == nil {
			continue // the rules that dropped them are gone
		}
		d := doctor.Dropped{
			Packets: packets, Tunnelled: kind == received || kind == sent, MayBePolicy: kind == forwarded,
			Device: w.accepts.Tunnel.Device, Port: w.accepts.Tunnel.Port, Chains: chains,
		}
		found = append(found, d)
	}
	return found
}
