package main

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/sallyport/sallyport/e2e/lab"
)

// grouping lists the nodes of each VIP. A single group needs no node=.
type grouping struct {
	title  string
	groups [][]int
}

func (g grouping) options(args ...string) lab.Options {
	o := lab.Options{GatewayNodes: slices.Sorted(slices.Values(slices.Concat(g.groups...))), VIPOptions: map[netip.Addr]string{}, GatewayArgs: args}
	o.Nodes = max(4, slices.Max(o.GatewayNodes))
	addr := theVIP
	for _, group := range g.groups {
		var terms []string
		for _, j := range group {
			terms = append(terms, "node="+lab.NodeName(j))
		}
		if o.VIPs = append(o.VIPs, addr); len(g.groups) > 1 {
			o.VIPOptions[addr] = strings.Join(terms, ",")
		}
		addr = addr.Next()
	}
	return o
}

// candidates returns the gateways that may hold the measured VIP.
func (w *world) candidates() []int {
	terms := w.Options.VIPOptions[w.Options.VIPs[0]]
	return slices.DeleteFunc(slices.Clone(w.Options.GatewayNodes), func(j int) bool { return terms != "" && !strings.Contains(terms, lab.NodeName(j)) })
}

// groups measures a crash and the idle cost of gateways whose VIPs have nodes of their own.
func (b *bench) groups(ctx context.Context) (text string, err error) {
	if err := b.among("groups", []string{"crash", "default", "cloud"}); err != nil {
		return "", err
	}
	if b.wants("crash") {
		if text, err = b.crashInGroups(ctx); err != nil {
			return "", err
		}
	}
	idle, err := b.idleInGroups(ctx)
	return text + "\n" + idle, err
}

func (b *bench) crashInGroups(ctx context.Context) (string, error) {
	all := []grouping{ // the clients are on n4
		{"3 gateways", [][]int{{1, 2, 3}}},
		{"5 gateways, in the group of 3", [][]int{{1, 2, 3}, {5, 6}}},
		{"5 gateways, in the group of 2", [][]int{{5, 6}, {1, 2, 3}}},
	}
	crash := blows[slices.IndexFunc(blows, func(f blow) bool { return f.name == "crash" })]
	results := make([]suffered, len(all))
	for n := range b.trials {
		for turn := range all {
			i := (turn + n) % len(all)
			err := b.inGroups(all[i].options(), func(w *world, s side) error { return results[i].strike(ctx, w, s, crash) })
			if err != nil {
				return "", fmt.Errorf("trial %d with %s: %w", n+1, all[i].title, err)
			}
			progress("groups %d/%d %s: echo %.0f ms", n+1, b.trials, all[i].title, 1e3*last(results[i].echo))
		}
	}
	rows := [][]string{{"The holder's node crashes", "UDP gap, ms, median / p95 / longest", "connections lost"}}
	for i, r := range results {
		rows = append(rows, []string{all[i].title, r.echo.spread(), fmt.Sprintf("%d of %d", r.lost, r.streams)})
		if base := results[0].echo.median(); i > 0 {
			target := max(1.1*base, base+0.005)
			verdict("the median gap in ms with "+all[i].title, 1e3*r.echo.median(), 1e3*target, r.echo.median() <= target, "%.0f")
		}
	}
	return table(rows), nil
}

func (b *bench) idleInGroups(ctx context.Context) (string, error) {
	rows := [][]string{{"Idle, with one VIP for each group, median", "`--timing`", "CPU of the busiest gateway, % of one", "CPU of all gateways", "resident, MB"}}
	for _, g := range []grouping{
		{"3 gateways", [][]int{{1, 2, 3}}},
		{"5 gateways in 2 groups", [][]int{{1, 2, 3}, {4, 5}}},
		{"9 gateways in 4 groups", [][]int{{1, 2, 3}, {4, 5}, {6, 7}, {8, 9}}},
	} {
		for _, timing := range slices.DeleteFunc([]string{"default", "cloud"}, func(timing string) bool { return !b.wants(timing) }) {
			err := b.inGroups(g.options("--timing", timing), func(w *world, _ side) error {
				var gateways []*idler
				for _, j := range w.Options.GatewayNodes {
					gateways = append(gateways, &idler{world: w, role: lab.Gateway, node: func() (int, error) { return j, nil }})
				}
				if err := b.watchIdle(ctx, gateways); err != nil {
					return err
				}
				busiest, sum, resident := 0.0, 0.0, 0
				for _, p := range gateways {
					busiest, sum = max(busiest, p.cpu.median()), sum+p.cpu.median()
					resident = max(resident, sumOf(p.pid, "status", "VmRSS")>>10)
				}
				rows = append(rows, []string{g.title, "`" + timing + "`", fmt.Sprintf("%.1f", 100*busiest), fmt.Sprintf("%.1f", 100*sum), fmt.Sprint(resident)})
				return nil
			})
			if err != nil {
				return "", fmt.Errorf("%s: %w", g.title, err)
			}
		}
	}
	return table(rows), nil
}

// inGroups measures in a new lab, once it carries traffic.
func (b *bench) inGroups(o lab.Options, measure func(*world, side) error) error {
	w, err := b.up("g", o)
	if err != nil {
		return err
	}
	s := &ours{}
	if err = s.raise(w); err == nil {
		err = measure(w, s)
	}
	return errors.Join(err, w.Close())
}
