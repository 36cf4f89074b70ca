//go:build linux

package apply

import (
	"context"
	"time"

	"github.com/sallyport/sallyport/datapath/hostfirewall"
	"github.com/sallyport/sallyport/internal/netfilter"
	"github.com/sallyport/sallyport/internal/netfilter/nft"
	"github.com/sallyport/sallyport/snat"
)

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

func (l *losses) blocksVIPTraffic() bool {
	return l.kind[inZone].blocked() || l.kind[fromPods].blocked()
}

func (l *losses) blocksTunnel() bool { return l.kind[received].blocked() || l.kind[sent].blocked() }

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
	forwarded: netfilter.ForwardFilter, inZone: netfilter.ForwardFilter, fromPods: netfilter.ForwardFilter,
	received: netfilter.InputFilter, sent: netfilter.OutputFilter,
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
		if !l.blocksVIPTraffic() {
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
