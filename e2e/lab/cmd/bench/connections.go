package main

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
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

	columns []compared // CPU time; nil until it is measured
}

// column is a figure of each caller.
type column struct {
	title string
	trial trial
}

// trial measures a pair and its baseline in turns, and returns the times of both.
type trial func(ctx context.Context, pairs [2]*pair) ([2]trials, error)

var datagramAndHTTPS = []column{
	{title: "datagram there and back", trial: kernelsAlone(turnOfPackets, (*pair).datagram)},
	{title: "HTTPS connection", trial: kernelsAlone(turnOfHTTPS, (*pair).https)},
}

// costTable compares callers with the first one of their address family, whose lab runs no programs.
type costTable struct {
	title    string
	selected bool
	columns  []column
	callers  []*caller
}

// kernelsAlone returns a trial whose turns are the median of n repetitions, with the lab's processes paused.
func kernelsAlone(n int, once func(*pair) (float64, error)) trial {
	return func(ctx context.Context, pairs [2]*pair) (turns [2]trials, err error) {
		err = pairs[0].takeTurns(ctx, func(path int) (err error) {
			took := make(trials, n)
			for i := 0; i < n && err == nil; i++ {
				took[i], err = once(pairs[path])
			}
			turns[path] = append(turns[path], took.median())
			return err
		})
		return turns, err
	}
}

func (b *bench) costTables() []costTable {
	named := b.way
	bare := way{name: "bare", suffix: "n", make: func(*world) error { return nil }}
	unused := way{name: "unused", suffix: "u", make: func(w *world) error {
		return errors.Join(w.Annotate(pod(plainNode), ""), w.StartAll(), w.seen(pod(1)), lab.Await(patience, w.ready(lab.Agent, plainNode)))
	}}
	https := costTable{
		title: "one HTTPS connection: CPU time, µs, and to hand-made", selected: true,
		columns: []column{
			{title: "kernels alone", trial: kernelsAlone(turnOfHTTPS, (*pair).https)},
			{title: "with the processes, high rate", trial: atHighRate},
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
	others := costTable{
		title:   "an unselected pod: CPU time, µs, and to a node without Sallyport",
		columns: datagramAndHTTPS,
		callers: []*caller{
			{name: "unselected", title: "node without Sallyport", way: bare},
			{name: "unselected", title: "node without selected pods", way: unused, targets: []float64{1.09, 1.1}},
			{name: "unselected", title: "node with an agent", way: named(idle), targets: []float64{1.12, 1.14}},
			{name: "unselected", title: "the holder's node", way: named(idle), place: holderNode, targets: []float64{1.2, 1.25}},
		},
	}
	if b.beside != "" {
		other := named("beside")
		https.callers = append(https.callers, &caller{name: "https", title: other.title, way: other})
		others.callers = append(others.callers,
			&caller{name: "unselected", title: "node with an agent, `--beside`", way: other},
			&caller{name: "unselected", title: "the holder's node, `--beside`", way: other, place: holderNode},
		)
	}
	return []costTable{https, others}
}

// connectionCosts measures the CPU time of short connections, of selected pods and of others.
func (b *bench) connectionCosts(ctx context.Context) (text string, _ error) {
	for _, t := range b.costTables() {
		if len(b.wanted(t)) == 0 {
			continue
		}
		if accountsSoftirqs() {
			return "", errSoftirqsApart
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

func (t costTable) base(c *caller) *caller {
	return t.callers[slices.IndexFunc(t.callers, func(b *caller) bool { return b.way.base() == c.way.base() })]
}

// wanted returns the callers that are to be compared with a baseline.
func (b *bench) wanted(t costTable) []*caller {
	return slices.DeleteFunc(slices.Clone(t.callers), func(c *caller) bool { return c == t.base(c) || (c.name != "" && !b.wants(c.name)) })
}

// fill measures the table's callers.
func (b *bench) fill(ctx context.Context, t costTable) error {
	callers := b.wanted(t)
	for _, c := range callers {
		c.columns = make([]compared, len(t.columns))
		t.base(c).columns = make([]compared, len(t.columns))
	}
	return oneLabAtATime(len(callers), b.trials, func(i, share int) error { return b.compare(ctx, t, callers[i], share) })
}

// open opens the caller's sockets.
func (c *caller) open(w *world, selected bool) (*pair, error) {
	j, err := w.node(c.place)
	if err != nil {
		return nil, err
	}
	if selected {
		return w.pair(pod(j), netip.AddrPortFrom(w.partner(), pathPort))
	}
	return w.pair(unselected(j), netip.AddrPortFrom(lab.PublicAddr, pathPort))
}

// compare builds the labs of a caller and of its baseline, measures them in turns, and removes them.
func (b *bench) compare(ctx context.Context, t costTable, c *caller, share int) (err error) {
	progress("path: %d trials in the lab for %s", share, c.title)
	base := t.base(c)
	var pairs [2]*pair
	for i, c := range []*caller{c, base} {
		var w *world
		if w, err = b.fourNodes(c.way, "--timing", "wan"); err != nil { // pauses move no VIP
			return err
		}
		defer func() { err = errors.Join(err, w.Close()) }()
		if pairs[i], err = c.open(w, t.selected); err != nil {
			return err
		}
		defer pairs[i].close()
	}
	for k, col := range t.columns {
		for range share {
			times, err := col.trial(ctx, pairs)
			if err != nil {
				return fmt.Errorf("%s, %s: %w\n%s", c.title, col.title, err, pairs[0].LogTails(10))
			}
			c.columns[k].add(times[0], times[1])
			base.columns[k].add(times[1], nil)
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
		if c.columns == nil {
			continue
		}
		base := t.base(c)
		row := []string{c.title}
		for k, used := range c.columns {
			cell := fmt.Sprintf("%.0f", used.micros(base.columns[k]))
			if base != c {
				cell += "; " + used.ratios.inRange()
			}
			if k < len(c.targets) {
				progress("%s, %s: %s", c.title, t.columns[k].title, used.ratios.atMost(c.targets[k]))
			}
			row = append(row, cell)
		}
		rows = append(rows, row)
	}
	return table(rows)
}
