package main

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"runtime/debug"
	"slices"
	"time"

	"github.com/vishvananda/netlink"

	"github.com/sallyport/sallyport/e2e/lab"
)

const (
	manyPods   = 5000
	manyRoutes = 200
)

// way is how packets get from pod to partner.
type way struct {
	name, title string
	suffix      string // of the lab's prefix
	options     lab.Options
	make        func(*world) error
	aimed       bool // the targets are for it
	own         bool // from a pod of the gateway's own node
}

const (
	handMade  = "hand-made"
	handMade6 = "hand-made-6"
	idle      = "one"
)

func crowded(w *world) error {
	err := errors.Join(w.AddFakeRoutes(manyRoutes),
		w.AddFakePods(manyPods, func(i int) string { return fmt.Sprintf("fake-%d", i%manyRoutes) }))
	return errors.Join(err, w.start())
}

// base is the way that this one is compared with.
func (v way) base() string {
	if v.options.VIPs != nil && v.options.VIPs[0].Is6() {
		return handMade6
	}
	return handMade
}

// In a dual-stack lab the family of the first VIP is measured.
var (
	theVIP = netip.MustParseAddr("192.0.2.10")
	ofIPv4 = lab.Options{VIPs: []netip.Addr{theVIP, lab.Twin(theVIP)}}
	ofIPv6 = lab.Options{VIPs: []netip.Addr{lab.Twin(theVIP), theVIP}}
)

var slowPath = lab.Options{AgentArgs: []string{"--fast-path=false"}, GatewayArgs: []string{"--fast-path=false"}}

var commonWays = []way{
	{name: "plain", title: "plain routed forwarding", suffix: "p", make: func(w *world) error { return w.PlainForwarding() }},
	{name: handMade, title: "hand-made VXLAN, one SNAT rule", suffix: "h", make: func(w *world) error { return w.HandMadeTunnel(1) }},
	{name: idle, title: "sallyport, 1 pod a node", suffix: "o", make: (*world).start, aimed: true},
	{name: "slow", title: "sallyport, `--fast-path=false`", suffix: "f", options: slowPath, make: (*world).start},
	{name: "own", title: "sallyport, from the holder's own node", suffix: "e", make: (*world).start, own: true},
	{name: "many", title: "sallyport, 5,000 pods, 200 routes", suffix: "m", make: crowded, aimed: true},
	{name: "dual", title: "dual stack, IPv4: sallyport", suffix: "u", options: ofIPv4, make: (*world).start, aimed: true},
	{name: handMade6, title: "dual stack, IPv6: hand-made VXLAN, one SNAT rule", suffix: "i", options: ofIPv6, make: func(w *world) error { return w.HandMadeTunnel(1) }},
	{name: "six", title: "dual stack, IPv6: sallyport", suffix: "j", options: ofIPv6, make: (*world).start, aimed: true},
}

// ways returns those that are measured: with --beside, that program's too.
func (b *bench) ways() []way {
	if b.beside == "" {
		return slices.Clone(commonWays)
	}
	other := way{name: "beside", title: "the program of `--beside`", suffix: "b", options: lab.Options{Binary: b.beside}, make: (*world).start}
	return append(slices.Clone(commonWays), other)
}

// figures are what is measured of a way, round by round.
type figures struct{ bulk, paced, datagrams, connections, p50, p99 trials }

// throughputRow has the figures of a way, and those of its baseline in the adjacent rounds.
type throughputRow struct{ own, base figures }

func (b *bench) throughput(ctx context.Context) (string, error) {
	measured := slices.DeleteFunc(b.ways(), func(v way) bool { return !b.wants(v.name) || v.name == v.base() })
	results := map[string]*throughputRow{}
	for _, v := range measured {
		results[v.name] = &throughputRow{}
	}
	err := oneLabAtATime(len(measured), b.trials, func(i, share int) error { return b.rounds(ctx, measured[i], share, results[measured[i].name]) })
	if err != nil {
		return "", err
	}
	return throughputText(b.ways(), results), nil
}

// rounds builds the labs of a way and of its baseline, measures them in turns, and removes them.
func (b *bench) rounds(ctx context.Context, v way, share int, row *throughputRow) (err error) {
	var worlds [2]*world
	for i, v := range []way{v, b.way(v.base())} {
		progress("throughput: making %s", v.title)
		if worlds[i], err = b.up(v.suffix, v.options); err != nil {
			return err
		}
		w := worlds[i]
		defer func() { err = errors.Join(err, w.Close()) }()
		w.own = v.own
		if err := errors.Join(v.make(w), w.asSeparateHosts(), w.rest()); err != nil {
			return fmt.Errorf("%s: %w\n%s", v.title, err, w.LogTails(10))
		}
	}
	into := [2]*figures{&row.own, &row.base}
	for range share {
		n := len(row.own.bulk)
		for _, i := range []int{n % 2, 1 - n%2} { // neither always comes first
			w, r := worlds[i], into[i]
			if err := beside(ctx, w, worlds[0], func() error { return w.round(ctx, r) }); err != nil {
				return fmt.Errorf("round %d of %s: %w\n%s", n+1, v.title, err, w.LogTails(10))
			}
			progress("throughput %d/%d %-11s %5.2f and %5.2f Gbit/s, %6.0f packets/s, %5.0f connections/s, HTTP %4.0f and %4.0f µs",
				n+1, b.trials, []string{v.name, v.base()}[i], r.bulk[n]/1e9, r.paced[n]/1e9, r.datagrams[n], r.connections[n], 1e6*r.p50[n], 1e6*r.p99[n])
		}
	}
	return nil
}

// beside measures a way that has no programs of ours while those of another lab run
// idle: three nodes' heartbeats on one machine take a share of its processors that is no
// cost of a packet's path.
func beside(ctx context.Context, w, other *world, measure func() error) error {
	if len(w.programs()) > 0 {
		return measure()
	}
	if _, err := other.wake(ctx); err != nil {
		return err
	}
	return errors.Join(measure(), other.rest())
}

// rest pauses the lab's programs, so that only what is measured runs.
func (w *world) rest() error {
	var errs []error
	for _, p := range w.programs() {
		errs = append(errs, p.Pause())
	}
	return errors.Join(errs...)
}

func (w *world) resume() error {
	var errs []error
	for _, p := range w.programs() {
		errs = append(errs, p.Continue())
	}
	return errors.Join(errs...)
}

// wake lets them go on, and gives the pod to measure from.
func (w *world) wake(ctx context.Context) (from string, err error) {
	programs := w.programs()
	if len(programs) == 0 {
		return pod(2), nil
	}
	if err = w.resume(); err == nil {
		// The first looks may still show the election before the pause.
		err = errors.Join(wait(ctx, 500*time.Millisecond), w.flows())
	}
	if err != nil {
		return "", err
	}
	holder, err := w.holder()
	if err != nil {
		return "", err
	}
	return w.client(holder), w.seen(w.client(holder))
}

func withControl(congestion string) func(*world, string) (float64, error) {
	return func(w *world, from string) (float64, error) { return bulk(w, from, congestion) }
}

// round measures everything once.
func (w *world) round(ctx context.Context, r *figures) (err error) {
	from, err := w.wake(ctx)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, w.rest()) }()
	debug.FreeOSMemory() // so that a collection does not fall into the trial
	for _, m := range []struct {
		run func(*world, string) (float64, error)
		to  *trials
	}{{withControl(cubic), &r.bulk}, {withControl(bbr), &r.paced}, {datagrams, &r.datagrams}, {connections, &r.connections}} {
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := w.forgetFlows(); err != nil {
			return err
		}
		value, err := m.run(w, from)
		if err != nil {
			return err
		}
		*m.to = append(*m.to, value)
	}
	took, err := requests(ctx, w, from)
	if err != nil {
		return err
	}
	r.p50, r.p99 = append(r.p50, took.median()), append(r.p99, took.quantile(.99))
	return nil
}

// forgetFlows empties the connection tables: ten thousand dead entries of the trial
// before would make the next one's lookups slower.
func (w *world) forgetFlows() error {
	for j := 1; j <= w.Options.Nodes; j++ {
		ns, err := w.Namespace(lab.NodeName(j))
		if err != nil {
			return err
		}
		if err := ns.Do(func() error { return netlink.ConntrackTableFlush(netlink.ConntrackTable) }); err != nil {
			return fmt.Errorf("flush the connection table of %s: %w", lab.NodeName(j), err)
		}
	}
	return nil
}

// baselineRounds returns the figures of a baseline, from beside each way that was compared with it.
func baselineRounds(ways []way, results map[string]*throughputRow, base string) (rounds []*figures) {
	for _, v := range ways {
		if r := results[v.name]; r != nil && v.base() == base {
			rounds = append(rounds, &r.base)
		}
	}
	return rounds
}

func throughputText(ways []way, results map[string]*throughputRow) string {
	kinds := []struct {
		title, unit, format string
		scale               float64
		of                  func(*figures) trials
		more                bool    // is better
		target              float64 // ratio to hand-made; 0: none
	}{
		{"bulk TCP, CUBIC", "Gbit/s", "%.2f", 1e-9, func(f *figures) trials { return f.bulk }, true, .95},
		{"bulk TCP, BBR", "Gbit/s", "%.2f", 1e-9, func(f *figures) trials { return f.paced }, true, .95},
		{"64-byte datagrams received", "1,000/s", "%.1f", 1e-3, func(f *figures) trials { return f.datagrams }, true, 1.4},
		{"new TCP connections", "1,000/s", "%.2f", 1e-3, func(f *figures) trials { return f.connections }, true, 0},
		{"HTTP latency p50", "µs", "%.0f", 1e6, func(f *figures) trials { return f.p50 }, false, .9},
		{"HTTP latency p99", "µs", "%.0f", 1e6, func(f *figures) trials { return f.p99 }, false, 0},
	}
	rows := [][]string{{"median, and to hand-made"}}
	for _, k := range kinds {
		rows[0] = append(rows[0], k.title+", "+k.unit)
	}
	for _, v := range ways {
		r := results[v.name]
		bases := baselineRounds(ways, results, v.base())
		if r == nil && (v.name != v.base() || len(bases) == 0) {
			continue
		}
		row := []string{v.title}
		for _, k := range kinds {
			var base trials
			for _, rounds := range bases {
				base = append(base, k.of(rounds)...)
			}
			text := fmt.Sprintf(k.format, base.median()*k.scale)
			if r != nil {
				// Rows are measured minutes apart, so each is scaled to the baseline's median of the whole run.
				ratios := k.of(&r.own).against(k.of(&r.base))
				text = fmt.Sprintf(k.format+"; %s", ratios.median()*base.median()*k.scale, ratios.inRange())
				if v.aimed && k.target != 0 {
					judge := ratios.atMost
					if k.more {
						judge = ratios.atLeast
					}
					progress("%s, %s, against hand-made: %s", k.title, v.title, judge(k.target))
				}
			}
			row = append(row, text)
		}
		rows = append(rows, row)
	}
	return table(rows)
}
