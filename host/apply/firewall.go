//go:build linux

package apply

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

	"github.com/sallyport/sallyport/datapath/hostfirewall"
	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/internal/netfilter"
	"github.com/sallyport/sallyport/internal/netfilter/nft"
	"github.com/sallyport/sallyport/internal/reconcile"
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

	mu     sync.Mutex
	needs  map[inet.Family]needs
	losses map[inet.Family]*losses
	// suspectedAfter has, by a counter's name, the start of the last period in which that counter rose while the firewall dropped
	// pods' packets.
	suspectedAfter map[string]time.Time
}

// needs is what Sallyport's table of one address family needs from the host's firewall.
type needs struct {
	accepts            bool         // the table lets some connection through, so the firewall must accept it too
	vips               []netip.Addr // the addresses that nodes tunnel to
	prefilteredDevices []string     // devices whose packets the CNI has already filtered
}

func newFirewall(accepts hostfirewall.Accepts, applier *nft.Applier, log *slog.Logger) *firewall {
	w := &firewall{
		accepts: accepts, applier: applier, log: log, keepsCounters: map[inet.Family]bool{}, suspectedAfter: map[string]time.Time{},
		needs: map[inet.Family]needs{}, losses: map[inet.Family]*losses{inet.IPv4: {}, inet.IPv6: {}},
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
	before, known := w.needs[table.Family]
	same := known && before.accepts == passesTraffic && slices.Equal(before.vips, table.VIPs)
	w.needs[table.Family] = needs{accepts: passesTraffic, vips: table.VIPs, prefilteredDevices: table.PrefilteredDevices}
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
	byFamily := maps.Clone(w.needs)
	w.mu.Unlock()
	var failure error
	if w.port.Number != 0 {
		failure = w.port.Keep(ctx)
	}
	for family, need := range byFamily {
		accepts := w.accepts
		accepts.Inlets = need.prefilteredDevices
		err := accepts.Keep(ctx, family, need.accepts, need.vips...)
		w.keepsCounters[family] = w.keepsCounters[family] || (need.accepts && !w.skipCounters.Load())
		if w.keepsCounters[family] {
			err = errors.Join(err, w.keepCounting(ctx, family))
		}
		switch {
		case err != nil:
			failure = err
		case family == inet.IPv6 && !need.accepts && !w.keepsCounters[family]: // most hosts never have an IPv6 route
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
	need := w.needs[family]
	accepts := w.accepts
	accepts.Inlets = need.prefilteredDevices
	w.mu.Unlock()
	if !need.accepts {
		return found
	}
	found = append(found, accepts.Pending(ctx, family, need.vips...)...)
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
	if !w.needs[family].accepts {
		delete(w.needs, family)
	}
}
