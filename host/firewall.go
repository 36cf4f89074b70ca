package host

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/inspect/doctor"
	"github.com/sallyport/sallyport/netfilter"
	"github.com/sallyport/sallyport/netfilter/hostfirewall"
	"github.com/sallyport/sallyport/netfilter/nft"
	"github.com/sallyport/sallyport/steer"
)

// firewallEvery is how often the host's own chains are looked at: whoever restarts Docker or
// ufw takes our accept rules away.
const firewallEvery = 5 * time.Second

// firewall is the host's own, as far as it concerns one table of ours.
type firewall struct {
	accepts hostfirewall.Accepts
	applier *nft.Applier
	log     *slog.Logger
	changed chan struct{}

	dropping map[bool]bool // by family, whether there was a policy of DROP at the last look

	mu      sync.Mutex
	wanted  map[bool]bool         // by family, IPv6 or not, whether the table lets anything through
	vips    map[bool][]netip.Addr // by family
	problem string
	losses  [len(lostAt)]loss
}

// What the losses are of.
const (
	forwarded = iota
	received  // of the tunnel's own packets
	sent
	asked // for partners' names
)

// lostAt are the hooks where others may drop each.
var lostAt = [...]netfilter.Hook{forwarded: netfilter.ForwardFilter, received: netfilter.InputFilter, sent: netfilter.OutputFilter, asked: netfilter.InputFilter}

// loss is how many packets others drop, and since when.
type loss struct {
	total, before uint64    // before: those of which nobody has to be told any more
	first, last   time.Time // of those that are told of
	known         bool
	passed        uint64 // of those that were not dropped
	through       time.Time
}

// stands is for how long a firewall drops all that comes before the status says so: what drops some may be a NetworkPolicy.
const stands = 10 * time.Second

// lasts is whether it is more than what a new pod loses until its own rules are there.
func (l *loss) lasts() bool { return l.total != l.before && l.last.Sub(l.first) >= stands }

// whole is whether nothing gets through.
func (l *loss) whole() bool { return l.lasts() && l.last.Sub(l.through) > stands }

// recent is for how long a dropped packet is told of.
const recent = 5 * time.Minute

// see takes a new total, which begins anew with the table.
func (l *loss) see(total, passed uint64, now time.Time) {
	if !l.known || passed != l.passed {
		l.passed, l.through = passed, now
	}
	switch {
	case !l.known || total < l.total:
		l.before, l.known = total, true
	case total > l.total:
		if l.last = now; l.total == l.before {
			l.first = now
		}
	case now.Sub(l.last) > recent:
		l.before = total
	}
	l.total = total
}

func newFirewall(accepts hostfirewall.Accepts, applier *nft.Applier, log *slog.Logger) *firewall {
	return &firewall{
		accepts: accepts, applier: applier, log: log,
		changed: make(chan struct{}, 1), wanted: map[bool]bool{}, vips: map[bool][]netip.Addr{}, dropping: map[bool]bool{},
	}
}

// want takes from the table whether there may be a connection whose packets it lets through.
func (w *firewall) want(table netfilter.Table) {
	some := slices.ContainsFunc(table.Classifiers, func(c netfilter.Classifier) bool { return len(c.Sources) > 0 }) ||
		slices.ContainsFunc(table.Chains, func(c netfilter.Chain) bool { return slices.ContainsFunc(c.Rules, marks) }) // a partner may call any pod
	w.mu.Lock()
	before, known := w.wanted[table.IPv6]
	same := known && before == some && slices.Equal(w.vips[table.IPv6], table.VIPs)
	w.wanted[table.IPv6], w.vips[table.IPv6] = some, table.VIPs
	w.mu.Unlock()
	if same {
		return
	}
	select {
	case w.changed <- struct{}{}:
	default:
	}
}

func marks(r netfilter.Rule) bool {
	_, is := r.Action.(netfilter.SetConnMark)
	return is
}

func (w *firewall) run(ctx context.Context) error {
	ticker := time.NewTicker(firewallEvery)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		case <-w.changed:
		}
		w.keep(ctx)
	}
}

func (w *firewall) keep(ctx context.Context) {
	w.mu.Lock()
	wanted, vips := maps.Clone(w.wanted), maps.Clone(w.vips)
	w.mu.Unlock()
	var problem string
	for ipv6, some := range wanted {
		err := w.accept(ipv6, some, vips[ipv6])
		if some { // the other program of this host may need it when this one does not
			err = errors.Join(err, w.applier.Apply(ctx, hostfirewall.Counting(w.accepts.Tunnel, ipv6)))
		}
		switch {
		case err != nil && ctx.Err() == nil:
			problem = err.Error()
		case err == nil && ipv6 && !some: // most hosts never have any of it
			w.forget(ipv6)
		}
	}
	w.count(ctx)
	w.mu.Lock()
	before := w.problem
	w.problem = problem
	w.mu.Unlock()
	if problem != "" && problem != before {
		w.log.Warn("the host's own firewall may drop what pods send", "error", problem)
	}
}

// accept has the accept rules kept where a policy is DROP, or was, or may have been before this program's
// start: to start iptables takes a hundred times what a look at the kernel does.
func (w *firewall) accept(ipv6, some bool, vips []netip.Addr) error {
	drops, err := hostfirewall.Drops(ipv6)
	if before, looked := w.dropping[ipv6]; err == nil && looked && !before && !drops {
		return nil
	}
	if err = errors.Join(err, w.accepts.Keep(ipv6, some, vips...)); err == nil {
		w.dropping[ipv6] = drops
	}
	return err
}

// forget a family of which nothing is wanted.
func (w *firewall) forget(ipv6 bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.wanted[ipv6] {
		delete(w.wanted, ipv6)
		delete(w.dropping, ipv6)
	}
}

func (w *firewall) found() []cluster.Problem {
	w.mu.Lock()
	defer w.mu.Unlock()
	var problems []cluster.Problem
	if w.problem != "" {
		problems = append(problems, cluster.Problem{Object: doctor.HostFirewall, Reason: cluster.Misconfigured, Message: w.problem + ": it is tried again"})
	}
	for _, d := range w.name(func(of int) bool { return w.losses[of].whole() }) {
		problems = append(problems, cluster.Problem{Object: doctor.HostFirewall, Reason: cluster.Misconfigured, Message: d.String()})
	}
	return problems
}

// notes are of questions that only some pods ask in vain.
func (w *firewall) notes() (notes []cluster.Problem) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, d := range w.name(func(of int) bool { return of == asked && w.losses[of].lasts() && !w.losses[of].whole() }) {
		notes = append(notes, cluster.Problem{Object: doctor.HostFirewall, Reason: cluster.Unanswered, Message: d.String()})
	}
	return notes
}

// count looks at what others have dropped by now.
func (w *firewall) count(ctx context.Context) {
	counts, err := w.applier.Counters(ctx, hostfirewall.CountingName)
	if err != nil || len(counts) == 0 {
		return // there is no table yet, or its absence is told by others
	}
	var own map[string]netfilter.Counts
	if w.accepts.Table == steer.TableName { // no pod asks a gateway, which has two counters for each route
		own, err = w.applier.Counters(ctx, w.accepts.Table)
	}
	led, arrived := own[steer.QuestionsLed].Packets, own[steer.QuestionsArrived].Packets
	w.mu.Lock()
	defer w.mu.Unlock()
	for of, hook := range lostAt {
		if of != asked {
			lost, passed := hostfirewall.Lost(counts, hook)
			w.losses[of].see(lost, passed, time.Now())
		}
	}
	if err == nil {
		w.losses[asked].see(led-min(led, arrived), arrived, time.Now())
	}
}

// dropped names whose rules drop what ours let through, if there was any lately.
func (w *firewall) dropped(ctx context.Context, whole bool) (found []doctor.Dropped) {
	w.count(ctx)
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.name(func(of int) bool {
		l := &w.losses[of]
		return l.total != l.before && (!whole || l.whole())
	})
}

// name says whose rules may have caused losses. Whoever calls has the lock.
func (w *firewall) name(meant func(of int) bool) (found []doctor.Dropped) {
	for of, hook := range lostAt {
		if !meant(of) {
			continue
		}
		chains, err := nft.Droppers(hook)
		if err != nil {
			w.log.Warn("the host's firewall cannot be read", "error", err)
		}
		if chains = append(chains, hostfirewall.Legacy(hook)...); len(chains) == 0 && err == nil {
			continue // whoever dropped them is gone
		}
		d := doctor.Dropped{
			Packets: w.losses[of].total - w.losses[of].before, Tunnelled: of == received || of == sent, Questions: of == asked,
			Device: w.accepts.Tunnel.Device, Port: w.accepts.Tunnel.Port, Chains: chains,
		}
		if d.Questions {
			d.Port = w.accepts.Names
		}
		found = append(found, d)
	}
	return found
}
