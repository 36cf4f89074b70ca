//go:build linux

package host

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/reconcile"
	"github.com/sallyport/sallyport/inspect/doctor"
	"github.com/sallyport/sallyport/netfilter"
	"github.com/sallyport/sallyport/netfilter/hostfirewall"
	"github.com/sallyport/sallyport/netfilter/nft"
	"github.com/sallyport/sallyport/snat"
)

// firewallEvery is how often the host's own chains are checked. The kernel sends no events for iptables-legacy.
const firewallEvery = 5 * time.Second

// firewall keeps our accept rules in the host's own firewall, and counts what that firewall drops, for one table of
// ours.
type firewall struct {
	accepts hostfirewall.Accepts
	port    hostfirewall.Port // the segment's, if any
	applier *nft.Applier
	log     *slog.Logger
	loop    *reconcile.Loop
	spared  atomic.Bool // see Filter.SpareCounters

	mu     sync.Mutex
	needed map[bool]bool         // by family (true: IPv6), whether the table lets anything through
	vips   map[bool][]netip.Addr // by family
	inlets map[bool][]string     // by family
	losses [len(lossHooks)]loss
}

// The kinds of packet whose losses are counted.
const (
	forwarded = iota
	inZone    // those of forwarded that a gateway carries for a VIP
	received  // this and sent are the tunnel's outer packets
	sent
)

// lossHooks has, for each kind of packet, the hook at which other programs' rules may drop it.
var lossHooks = [...]netfilter.Hook{forwarded: netfilter.ForwardFilter, inZone: netfilter.ForwardFilter, received: netfilter.InputFilter, sent: netfilter.OutputFilter}

// loss tracks how many packets of one kind other programs' rules drop, and since when.
type loss struct {
	total, baseline uint64    // drops up to baseline are no longer reported
	first, last     time.Time // times of the first and last reported drop
	known           bool
	passed          uint64 // packets that were not dropped
	lastPassed      time.Time
}

// lossGrace is how long a firewall must drop everything before the status reports it. A firewall that drops only some
// packets may be enforcing a NetworkPolicy.
const lossGrace = 10 * time.Second

// lasts reports whether the drops go on for longer than a new pod waits for its own rules.
func (l *loss) lasts() bool { return l.total != l.baseline && l.last.Sub(l.first) >= lossGrace }

// whole reports whether the drops last and no packet gets through.
func (l *loss) whole() bool { return l.lasts() && l.last.Sub(l.lastPassed) > lossGrace }

// lossReportedFor is how long drops are reported after the last one.
const lossReportedFor = 5 * time.Minute

// record takes a new reading of the counters. They restart from zero when the table is recreated.
func (l *loss) record(total, passed uint64, now time.Time) {
	if !l.known || passed != l.passed {
		l.passed, l.lastPassed = passed, now
	}
	switch {
	case !l.known || total < l.total:
		l.baseline, l.known = total, true
	case total > l.total:
		if l.last = now; l.total == l.baseline {
			l.first = now
		}
	case now.Sub(l.last) > lossReportedFor:
		l.baseline = total
	}
	l.total = total
}

func newFirewall(accepts hostfirewall.Accepts, applier *nft.Applier, log *slog.Logger) *firewall {
	w := &firewall{
		accepts: accepts, applier: applier, log: log,
		needed: map[bool]bool{}, vips: map[bool][]netip.Addr{}, inlets: map[bool][]string{},
	}
	w.loop = reconcile.New("firewall", log, w.keep)
	w.loop.Resync = firewallEvery
	w.loop.Retry = firewallEvery
	w.loop.Failure = "cannot add accept rules: the host's firewall may drop the traffic of selected pods"
	w.loop.FailureLevel = slog.LevelWarn
	return w
}

// want notes whether the table can let any connection through, and asks for a run if that or the VIPs changed.
func (w *firewall) want(table netfilter.Table) {
	some := slices.ContainsFunc(table.Classifiers, func(c netfilter.Classifier) bool { return len(c.Sources) > 0 }) ||
		slices.ContainsFunc(table.Chains, func(c netfilter.Chain) bool { return slices.ContainsFunc(c.Rules, setsConnMark) }) // a partner may call any pod
	w.mu.Lock()
	before, known := w.needed[table.IPv6]
	same := known && before == some && slices.Equal(w.vips[table.IPv6], table.VIPs)
	w.needed[table.IPv6], w.vips[table.IPv6], w.inlets[table.IPv6] = some, table.VIPs, table.Inlets
	w.mu.Unlock()
	if !same {
		w.loop.Kick()
	}
}

func setsConnMark(r netfilter.Rule) bool {
	_, is := r.Action.(netfilter.SetConnMark)
	return is
}

func (w *firewall) keep(ctx context.Context) error {
	w.mu.Lock()
	needed, vips, inlets := maps.Clone(w.needed), maps.Clone(w.vips), maps.Clone(w.inlets)
	w.mu.Unlock()
	var failure error
	if w.port.Number != 0 {
		failure = w.port.Keep(ctx)
	}
	for ipv6, some := range needed {
		accepts := w.accepts
		accepts.Inlets = inlets[ipv6]
		err := accepts.Keep(ctx, ipv6, some, vips[ipv6]...)
		if some && !w.spared.Load() { // the other program of this host may need it when this one does not
			err = errors.Join(err, w.applier.Apply(ctx, hostfirewall.Counting(w.accepts.Tunnel, ipv6)))
		}
		switch {
		case err != nil:
			failure = err
		case ipv6 && !some: // most hosts never have any of it
			w.forget(ipv6)
		}
	}
	w.count(ctx)
	return failure
}

// pending returns what the kernel lacks of a family's accept rules and their counters. While they cannot be added, only
// problems reports them: the host's own rules may well accept the traffic.
func (w *firewall) pending(ctx context.Context, ipv6 bool) (found []netfilter.Pending) {
	if w.loop.Err() != nil {
		return nil
	}
	if w.port.Number != 0 {
		found = w.port.Pending(ctx)
	}
	w.mu.Lock()
	needed := w.needed[ipv6]
	vips := w.vips[ipv6]
	accepts := w.accepts
	accepts.Inlets = w.inlets[ipv6]
	w.mu.Unlock()
	if !needed {
		return found
	}
	var counters []netfilter.Pending
	if !w.spared.Load() {
		counters, _ = w.applier.Pending(ctx, hostfirewall.Counting(accepts.Tunnel, ipv6), nil) // keep reports a failure
	}
	return slices.Concat(found, accepts.Pending(ctx, ipv6, vips...), counters)
}

// forget stops checking a family that needs no accept rules.
func (w *firewall) forget(ipv6 bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.needed[ipv6] {
		delete(w.needed, ipv6)
	}
}

func (w *firewall) problems() []cluster.Problem {
	w.mu.Lock()
	defer w.mu.Unlock()
	var problems []cluster.Problem
	if err := w.loop.Err(); err != nil {
		problems = append(problems, cluster.Problem{Object: doctor.HostFirewall, Reason: cluster.Misconfigured, Message: err.Error() + ": will retry"})
	}
	if w.needed[true] {
		problems = append(problems, w.reversePathProblems()...)
	}
	for _, d := range w.blame(func(of int) bool { return of != forwarded && w.losses[of].whole() }) {
		problems = append(problems, cluster.Problem{Object: doctor.HostFirewall, Reason: cluster.Misconfigured, Effect: cluster.Drop, Message: d.String(), Harm: cluster.Firewall.OfAll()})
	}
	return problems
}

// notes reports that no packet of the node's own pods is forwarded. A firewall looks like that, but so does a
// NetworkPolicy while only denied pods send.
func (w *firewall) notes() (notes []cluster.Problem) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, d := range w.blame(func(of int) bool { return of == forwarded && w.losses[of].whole() }) {
		notes = append(notes, cluster.Problem{Object: doctor.HostFirewall, Reason: cluster.Misconfigured, Effect: cluster.Drop, Message: d.String()})
	}
	return notes
}

// reversePathProblems reports firewalld's default filter for IPv6. It drops at prerouting, where nothing is counted.
func (w *firewall) reversePathProblems() (problems []cluster.Problem) {
	chains, err := nft.StrictReversePath()
	if err != nil {
		w.log.Warn("the host's firewall cannot be read", "error", err)
	}
	for _, chain := range chains {
		problems = append(problems, cluster.Problem{
			Object: doctor.HostFirewall, Reason: cluster.Misconfigured, Effect: cluster.Drop, Harm: cluster.ReversePath.OfFamily(true),
			Message: "a strict reverse-path filter drops the packets of IPv6 VIPs, in " + chain +
				": set IPv6_rpfilter=loose in /etc/firewalld/firewalld.conf (no, if firewalld does not know loose) and restart firewalld",
		})
	}
	return problems
}

// count reads the counters and updates the losses.
func (w *firewall) count(ctx context.Context) {
	counts, err := w.applier.Counters(ctx, hostfirewall.CountingName)
	if err != nil || len(counts) == 0 {
		return // the table does not exist yet, or its absence is reported elsewhere
	}
	var ofZone map[string]netfilter.Counts
	if w.accepts.Table == snat.TableName {
		if ofZone, err = w.applier.Counters(ctx, snat.TableName); err != nil {
			return // the status reports it
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	for of, hook := range lossHooks {
		lost, passed := hostfirewall.Lost(counts, hook)
		if of == inZone {
			lost, passed = hostfirewall.Lost(ofZone, hook)
		}
		w.losses[of].record(lost, passed, time.Now())
	}
}

// dropped returns the recent losses, with the chains that may have caused them.
func (w *firewall) dropped(ctx context.Context, whole bool) (found []doctor.Dropped) {
	w.count(ctx)
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.blame(func(of int) bool {
		l := &w.losses[of]
		if impairs := w.losses[inZone].whole(); (of == forwarded && impairs) || (of == inZone && !impairs) {
			return false // both count the same drops
		}
		return l.total != l.baseline && (!whole || l.whole())
	})
}

// blame returns the losses that meant selects, with the chains that may have caused them. The caller holds w.mu.
func (w *firewall) blame(meant func(of int) bool) (found []doctor.Dropped) {
	for of, hook := range lossHooks {
		if !meant(of) {
			continue
		}
		chains, err := nft.Droppers(hook)
		if err != nil {
			w.log.Warn("the host's firewall cannot be read", "error", err)
		}
		if chains = append(chains, hostfirewall.Legacy(hook)...); len(chains) == 0 && err == nil {
			continue // the rules that dropped them are gone
		}
		d := doctor.Dropped{
			Packets: w.losses[of].total - w.losses[of].baseline, Tunnelled: of == received || of == sent, MayBePolicy: of == forwarded,
			Device: w.accepts.Tunnel.Device, Port: w.accepts.Tunnel.Port, Chains: chains,
		}
		found = append(found, d)
	}
	return found
}
