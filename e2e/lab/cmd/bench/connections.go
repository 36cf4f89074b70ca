package main

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"runtime"
	"slices"

	"github.com/sallyport/sallyport/e2e/lab"
)

// place is the kind of node that a pod is on.
type place int

const (
	agentOnly place = iota
	standbyNode
	holderNode
)

// plainNode is the node without a gateway, in the labs that have four.
const plainNode = 4

// caller is one row of a table: a pod in the lab of a way.
type caller struct {
	name, title string
	way         way
	place       place
	targets     []float64 // of the ratios, by column

	*pair
	ours    bool     // its lab runs Sallyport
	columns []trials // CPU time in seconds
}

// column is a figure of each caller.
type column struct {
	title   string
	rounds  int // for each trial
	measure func(*pair) (float64, error)
	// eventless measurements cause no conntrack events, so all labs can take turns, which cancels the machine's slow spells.
	eventless bool
}

var datagramAndHTTPS = []column{
	{title: "datagram there and back", rounds: 10, measure: kernelsAlone(51, (*pair).datagram), eventless: true},
	{title: "HTTPS connection", rounds: 10, measure: kernelsAlone(9, (*pair).https)},
}

// costTable compares callers with the first one of their address family.
type costTable struct {
	title    string
	selected bool
	columns  []column
	callers  []*caller
}

// kernelsAlone returns a measurement of the median of n repetitions, with the lab's processes paused.
func kernelsAlone(n int, once func(*pair) (float64, error)) func(*pair) (float64, error) {
	return func(p *pair) (float64, error) {
		took, err := make(trials, n), p.rest()
		for i := 0; i < n && err == nil; i++ {
			took[i], err = once(p)
		}
		return took.median(), errors.Join(err, p.resume())
	}
}

func (b *bench) costTables() []costTable {
	named := func(name string) way {
		return b.ways()[slices.IndexFunc(b.ways(), func(v way) bool { return v.name == name })]
	}
	bare := way{name: "bare", suffix: "n", make: func(*world) error { return nil }}
	unused := way{name: "unused", suffix: "u", make: func(w *world) error {
		return errors.Join(w.Annotate(pod(plainNode), ""), w.StartAll(), w.seen(pod(1)), lab.Await(patience, w.ready(lab.Agent, plainNode)))
	}}
	https := costTable{
		title: "one HTTPS connection: CPU time, µs, and to hand-made", selected: true,
		columns: []column{
			{title: "kernels alone", rounds: 10, measure: kernelsAlone(9, (*pair).https)},
			{title: "with the processes, high rate", rounds: 1, measure: func(p *pair) (float64, error) { return p.withProcesses(atOnce, p.inStep) }},
			{title: fmt.Sprintf("with the processes, %d per second", perSecond), rounds: 1, measure: func(p *pair) (float64, error) { return p.withProcesses(perSecond, p.paced) }},
		},
		callers: []*caller{
			{name: "https", title: "hand-made", way: named(handMade)},
			{name: "https", title: "sallyport", way: named(idle), targets: []float64{1.45, 1.7}},
			{name: "https-standby", title: "sallyport, from a standby's node", way: named(idle), place: standbyNode},
			{name: "https-slow", title: "sallyport, `--fast-path=false`", way: named("slow")},
			{name: "https-6", title: "IPv6: hand-made", way: named(handMade6)},
			{name: "https-6", title: "IPv6: sallyport", way: named("six"), targets: []float64{1.45, 1.7}},
		},
	}
	if b.beside != "" {
		https.callers = append(https.callers, &caller{name: "https", title: named("beside").title, way: named("beside")})
	}
	return []costTable{https, {
		title:   "an unselected pod: CPU time, µs, and to a node without Sallyport",
		columns: datagramAndHTTPS,
		callers: []*caller{
			{name: "unselected", title: "node without Sallyport", way: bare},
			{name: "unselected", title: "node without selected pods", way: unused, targets: []float64{1.09, 1.1}},
			{name: "unselected", title: "node with an agent", way: named(idle), targets: []float64{1.1, 1.14}},
			{name: "unselected", title: "the holder's node", way: named(idle), place: holderNode, targets: []float64{1.25, 1.25}},
		},
	}}
}

// connectionCosts measures the CPU time of short connections, of selected pods and of others.
func (b *bench) connectionCosts(ctx context.Context) (text string, _ error) {
	for _, t := range b.costTables() {
		t.callers = slices.DeleteFunc(t.callers, func(c *caller) bool { return !b.wants(c.name) })
		if len(t.callers) == 0 {
			continue
		}
		if accountsSoftirqs() {
			return "", errors.New("this kernel leaves softirqs out of a thread's CPU time: use one without CONFIG_IRQ_TIME_ACCOUNTING")
		}
		if err := b.fill(ctx, t); err != nil {
			return "", err
		}
		text += "\n" + t.text()
	}
	return text, nil
}

// fourNodes builds a way's lab with gateways on three of four nodes. The second pod of each node is not selected.
func (b *bench) fourNodes(v way, gatewayArgs ...string) (*world, error) {
	o := v.options
	o.Nodes, o.GatewayNodes, o.PodsPerNode = plainNode, []int{1, 2, 3}, 2
	o.GatewayArgs = slices.Concat(gatewayArgs, o.GatewayArgs)
	w, err := b.up(v.suffix, o)
	if err != nil {
		return nil, err
	}
	for j := 1; j <= o.Nodes; j++ {
		err = errors.Join(err, w.Annotate(unselected(j), ""))
	}
	if err = errors.Join(err, v.make(w), w.asSeparateHosts()); err != nil {
		return nil, errors.Join(fmt.Errorf("%s: %w\n%s", v.name, err, w.LogTails(10)), w.Close())
	}
	return w, nil
}

func unselected(j int) string { return fmt.Sprintf("pod-%d-2", j) }

// node returns the number of a node of that kind.
func (w *world) node(p place) (int, error) {
	if p == agentOnly {
		return plainNode, nil
	}
	holder, err := w.holder()
	if p == standbyNode {
		return holder%len(w.Options.GatewayNodes) + 1, err
	}
	return holder, err
}

// fill measures the table's callers.
func (b *bench) fill(ctx context.Context, t costTable) error {
	var labs [][]*caller
	for _, c := range t.callers {
		c.columns = make([]trials, len(t.columns))
		if i := slices.IndexFunc(labs, func(l []*caller) bool { return l[0].way.name == c.way.name }); i >= 0 {
			labs[i] = append(labs[i], c)
		} else {
			labs = append(labs, []*caller{c})
		}
	}
	if slices.ContainsFunc(t.columns, func(c column) bool { return c.eventless }) {
		if err := b.fillFromLabs(ctx, t, labs, b.trials, true); err != nil {
			return err
		}
	}
	return oneLabAtATime(len(labs), b.trials, func(i, share int) error { return b.fillFromLabs(ctx, t, labs[i:i+1], share, false) })
}

// open opens the caller's sockets.
func (c *caller) open(w *world, selected bool, port uint16) error {
	j, err := w.node(c.place)
	if err != nil {
		return err
	}
	from, to := pod(j), w.partner()
	if !selected {
		from, to = unselected(j), lab.PublicAddr
	}
	c.ours = len(w.programs()) > 0
	c.pair, err = w.pair(from, netip.AddrPortFrom(to, port))
	return err
}

// fillFromLabs builds the labs, measures their callers in turn, and removes the labs. It fills either the eventless
// columns or the others.
func (b *bench) fillFromLabs(ctx context.Context, t costTable, labs [][]*caller, share int, eventless bool) (err error) {
	for _, callers := range labs {
		progress("path: %d trials in the lab for %s", share, callers[0].title)
		var w *world
		if w, err = b.fourNodes(callers[0].way, "--timing", "wan"); err != nil { // pauses move no VIP
			return err
		}
		defer func() { err = errors.Join(err, w.Close()) }()
		for i, c := range callers {
			if err := c.open(w, t.selected, pathPort+uint16(i)); err != nil {
				return err
			}
			defer c.close()
		}
	}
	callers := slices.Concat(labs...)
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	for n := range share {
		for k, col := range t.columns {
			if col.eventless != eventless {
				continue
			}
			for round := range col.rounds {
				for i := range callers {
					c := callers[(i+n+round)%len(callers)]
					used, err := col.measure(c.pair)
					if err = errors.Join(err, ctx.Err()); err != nil {
						return fmt.Errorf("%s, %s: %w\n%s", c.title, col.title, err, c.LogTails(10))
					}
					c.columns[k] = append(c.columns[k], used)
				}
			}
		}
	}
	return nil
}

func (t costTable) text() string {
	rows := [][]string{{t.title}}
	for _, col := range t.columns {
		rows[0] = append(rows[0], col.title)
	}
	for _, c := range t.callers {
		base := t.callers[slices.IndexFunc(t.callers, func(b *caller) bool { return b.way.base() == c.way.base() })]
		row := []string{c.title}
		for k, used := range c.columns {
			cell := fmt.Sprintf("%.0f", 1e6*used.median())
			if ratios := used.against(base.columns[k]); !base.ours && base != c {
				cell += "; " + ratios.inRange()
				if k < len(c.targets) {
					progress("%s, %s: %s", c.title, t.columns[k].title, ratios.atMost(c.targets[k]))
				}
			}
			row = append(row, cell)
		}
		rows = append(rows, row)
	}
	return table(rows)
}
