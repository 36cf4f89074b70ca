package main

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/e2e/lab"
)

// noticedWithin is how long the programs take to notice new conntrack entries.
const noticedWithin = 16 * time.Second

// mostOfSum is how many times the sum of its parts a pair of axes may cost.
const mostOfSum = 2

// refreshEvery is the longest period of the daemons' passes over conntrack.
const refreshEvery = time.Minute

// siteFigures are what is measured at each site. A figure below its noise is never a miss.
var siteFigures = []struct {
	title string
	noise float64
}{
	{"gateway start, ms", 200}, {"agent start, ms", 200}, {"gateway, ms/s", 10}, {"agent, ms/s", 10}, {"gateway, MB", 0}, {"agent, MB", 0},
	{"status, ms", 100}, {"trace, ms", 100}, {"doctor, ms", 100}, {"/metrics, ms", 50}, {"page, ms", 50},
}

// pairs measures each axis alone and each two together, and fails if their costs multiply. Its variants are "all" and
// "tenth", and sites such as "churn+connections+callbacks".
func (b *bench) pairs(ctx context.Context) (text string, missed error) {
	names := slices.DeleteFunc(slices.Clone(b.only), func(name string) bool { return name == "all" || name == "tenth" })
	anySize := len(names) == len(b.only)
	if len(names) == 0 {
		for i, first := range axes {
			for _, second := range axes[i+1:] {
				names = append(names, first.name+"+"+second.name)
			}
		}
	}
	for i, size := range []string{"all", "tenth"} {
		if !anySize && !b.wants(size) {
			continue
		}
		m := matrix{bench: b, divisor: []int{1, 10}[i], costs: map[string][]float64{}, rows: [][]string{{size + ": CPU time and peak memory"}}}
		for _, f := range siteFigures {
			m.rows[0] = append(m.rows[0], f.title)
		}
		m.rows[0] = append(m.rows[0], "worst, to the sum of the parts")
		for _, name := range slices.Concat([]string{"small"}, names) {
			if _, err := m.costOf(ctx, name); err != nil {
				return "", err
			}
		}
		text, missed = text+table(m.rows)+"\n", errors.Join(missed, m.missed)
	}
	if missed != nil {
		return "", fmt.Errorf("%w\n%s", missed, text)
	}
	return text, nil
}

// matrix has the sites of one size.
type matrix struct {
	*bench
	divisor int
	costs   map[string][]float64 // by site, in the order of siteFigures
	rows    [][]string
	missed  error
}

// costOf measures a site once, after its parts.
func (m *matrix) costOf(ctx context.Context, name string) (costs []float64, err error) {
	if known := m.costs[name]; known != nil {
		return known, nil
	}
	s, sum := site{}, make([]float64, len(siteFigures))
	for part := range strings.SplitSeq(name, "+") {
		if i := slices.IndexFunc(axes, func(a axis) bool { return a.name == part }); i >= 0 {
			s[part] = axes[i].size / m.divisor
		} else if name != "small" {
			return nil, fmt.Errorf("--only %s: the axes are %v", name, axes)
		}
		if part != name {
			if costs, err = m.costOf(ctx, part); err != nil {
				return nil, err
			}
			for i := range costs {
				sum[i] += costs[i]
			}
		}
	}
	if costs, err = m.measureSite(ctx, s); err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	row, worst, worstCell := []string{name}, 0.0, ""
	for i, f := range siteFigures {
		row = append(row, fmt.Sprintf("%.0f", costs[i]))
		if ratio := costs[i] / sum[i]; len(s) > 1 && costs[i] > f.noise && ratio > worst {
			worst, worstCell = ratio, fmt.Sprintf("%.1f: %s", ratio, f.title)
		}
	}
	// Idle connections are in the sum of each pair that has them, so only the small site shows what they cost at rest.
	for i, f := range siteFigures {
		if name == "connections" && strings.HasSuffix(f.title, "ms/s") && costs[i] > f.noise && costs[i]/m.costs["small"][i] > worst {
			worst = costs[i] / m.costs["small"][i]
			worstCell = fmt.Sprintf("%.1f of the small site: %s", worst, f.title)
		}
	}
	if worst > mostOfSum {
		m.missed = errors.Join(m.missed, fmt.Errorf("%v: %s, want at most %d", s, worstCell, mostOfSum))
	}
	m.costs[name], m.rows = costs, append(m.rows, append(row, worstCell))
	progress("pairs: %s | %s", strings.Join(row, " "), worstCell)
	return costs, nil
}

func (b *bench) measureSite(ctx context.Context, s site) (costs []float64, err error) {
	w, err := b.up("p", s.options())
	if err != nil {
		return nil, err
	}
	zone := lab.NewZone()
	zone.TTL = 30
	defer func() {
		if zone.Close(); err != nil {
			err = fmt.Errorf("%w\n%s", err, w.LogTails(10))
		}
		err = errors.Join(err, w.Close())
	}()
	if err := errors.Join(s.write(w, zone), zone.Serve(w.Lab, lab.NodeName(1), siteDNS), w.start()); err != nil {
		return nil, err
	}
	programs := w.programs() // the gateway, then the agent
	used := func() []float64 {
		return []float64{1e3 * processTime(programs[0].Pid), 1e3 * processTime(programs[1].Pid)}
	}
	costs = used()
	var sources []netip.Addr
	for i := range localPods {
		sources = append(sources, localPod(i))
	}
	connections, err := newCloner(w, pod(1), 1, w.partner())
	if err != nil {
		return nil, err
	}
	settle, window := settling, b.window
	if s["connections"] > 0 {
		// Their burst overflows the listeners, which then dump the table once. So does the next refresh of the timeouts.
		settle += noticedWithin + refreshEvery
		window = max(window, refreshEvery)
	}
	if err := w.sendFlows(ctx, s["connections"]); err != nil {
		return nil, err
	}
	if err := errors.Join(connections.add(sources, s["connections"]), s.churn(ctx, w, connections, settle)); err != nil {
		return nil, err
	}
	before := used()
	if err := s.churn(ctx, w, connections, window); err != nil {
		return nil, err
	}
	for i, now := range used() {
		costs = append(costs, (now-before[i])/window.Seconds())
	}
	tools, err := toolCosts(ctx, w, used)
	for _, p := range programs {
		_, peak, failed := memoryOf(p.Pid)
		costs, err = append(costs, peak), errors.Join(err, failed)
	}
	return append(costs, tools...), err
}

// toolCosts returns the CPU time of each tool, with what the daemons spend on it. It is the lesser of two runs, because the
// daemons also have periodic work.
func toolCosts(ctx context.Context, w *world, daemons func() []float64) (costs []float64, err error) {
	command := func(want string, args ...string) func() error {
		return func() error {
			if out, err := w.Exec(lab.NodeName(1), w.Options.Binary, append(args, "--timeout=1m")...); !strings.Contains(out, want) { // a finding fails the command
				return errors.Join(fmt.Errorf("%s has not printed %q: %.500s", args[0], want, out), err)
			}
			return nil
		}
	}
	get := func(role lab.Role, path string) error {
		_, _, err := w.Get(ctx, role, 1, path)
		return err
	}
	page := func() error {
		briefly, cancel := context.WithTimeout(ctx, 300*time.Millisecond)
		defer cancel()
		_, _, _ = w.Get(briefly, lab.Gateway, 1, "/events") // the stream has no end
		return get(lab.Gateway, "/")
	}
	total := func() float64 {
		var children unix.Rusage
		_ = unix.Getrusage(unix.RUSAGE_CHILDREN, &children) // it fails only for a wrong argument
		both := daemons()
		return both[0] + both[1] + float64(children.Utime.Nano()+children.Stime.Nano())/1e6
	}
	tools := []func() error{
		command("HOLDER", "status"),
		command("payments", "trace", "default/"+pod(1), netip.AddrPortFrom(w.partner(), lab.TCPPort).String()),
		command("2 agents and gateways answered", "doctor"),
		func() error { return errors.Join(get(lab.Gateway, "/metrics"), get(lab.Agent, "/metrics")) },
		page,
	}
	for round := range 2 {
		err = errors.Join(err, wait(ctx, time.Second)) // the daemons repeat an answer for that long
		for i, tool := range tools {
			before := total()
			err = errors.Join(err, tool())
			if cost := total() - before; round == 0 {
				costs = append(costs, cost)
			} else {
				costs[i] = min(costs[i], cost)
			}
		}
	}
	return costs, err
}
