package main

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/e2e/lab"
)

func peerNames() (names []string) {
	for _, p := range peers {
		names = append(names, p.name)
	}
	return names
}

func blowNames() (names []string) {
	for _, f := range blows {
		names = append(names, f.name)
	}
	return names
}

// among refuses an --only that names nothing of the section.
func (b *bench) among(section string, names ...[]string) error {
	all := slices.Concat(names...)
	for _, name := range b.only {
		if !slices.Contains(all, name) {
			return fmt.Errorf("--only %s: %s has %s", name, section, strings.Join(all, ", "))
		}
	}
	return nil
}

// wantsOf is wants where --only may name variants of several kinds: of a kind of which it names
// none, all are wanted.
func (b *bench) wantsOf(name string, kind []string) bool {
	if slices.ContainsFunc(b.only, func(n string) bool { return slices.Contains(kind, n) }) {
		return slices.Contains(b.only, name)
	}
	return !slices.Contains(b.skipped, name)
}

// replicated waits until the kernels of the nodes have the connections.
func (w *world) replicated(nodes []int, streams ...*probed) error {
	for _, j := range nodes {
		ns, err := w.Namespace(lab.NodeName(j))
		if err != nil {
			return err
		}
		err = lab.Await(patience, func() error {
			missing := len(streams)
			err := ns.Do(func() error {
				_, err := conntrack.Dump(conntrack.Mark{}, func(e *conntrack.Entry) bool {
					if e.Original.Protocol == unix.IPPROTO_TCP && e.Reply.Dst == w.Options.VIPs[0] && slices.ContainsFunc(streams, func(s *probed) bool {
						return s.Local().Addr() == e.Original.Src && s.Local().Port() == e.Original.SrcPort
					}) {
						missing--
					}
					return false
				})
				return err
			})
			if err == nil && missing > 0 {
				err = errors.New("a connection is not replicated")
			}
			return err
		})
		if err != nil {
			return fmt.Errorf("n%d: %w", j, err)
		}
	}
	return nil
}

func peersText(results map[cell]*suffered, anew map[string]int) string {
	rows := [][]string{{"median / p95, ms", "", "UDP echo", "new connections", "request and response", "server push", "connections lost", "two owners"}}
	for _, f := range blows {
		for _, p := range peers {
			r := results[cell{p.name, f.name}]
			if r == nil {
				continue
			}
			rows = append(rows, []string{f.title, p.title, r.echo.millis(), r.connect.millis(), r.asking.millis(), r.pushed.millis(),
				fmt.Sprintf("%d of %d", r.lost, r.streams), fmt.Sprintf("%d of %d", r.both, len(r.echo))})
		}
	}
	text := table(rows)
	if len(anew) > 0 {
		begun := [][]string{{"system", "labs rebuilt"}}
		for _, title := range slices.Sorted(maps.Keys(anew)) {
			begun = append(begun, []string{title, fmt.Sprint(anew[title])})
		}
		text += "\n" + table(begun)
	}
	peersVerdicts(results)
	return text
}

func peersVerdicts(results map[cell]*suffered) {
	atMost := func(what string, value, target float64) {
		verdict(what, math.Round(value), target, math.Round(value) <= target, "%.0f")
	}
	for _, goal := range []struct {
		name        string
		median, p95 float64
	}{{"default", 110, 140}, {"fast", 37, 46}} {
		if r := results[cell{goal.name, "crash"}]; r != nil {
			progress("%s, crash, echo, ms: %s", goal.name, r.echo.times(1e3).atMost(goal.median))
			atMost(goal.name+", crash, its p95, ms", 1e3*r.echo.quantile(.95), goal.p95)
		}
		if r := results[cell{goal.name, "stop"}]; r != nil {
			stall := max(r.asking.quantile(1), r.pushed.quantile(1))
			atMost(goal.name+", graceful stop, longest stall of a stream, ms", 1e3*stall, 20)
		}
		lost, both, seen := 0, 0, false
		for _, f := range blows {
			if r := results[cell{goal.name, f.name}]; r != nil {
				lost, both, seen = lost+r.lost, both+r.both, true
			}
		}
		if seen {
			atMost(goal.name+", connections lost", float64(lost), 0)
			atMost(goal.name+", trials with two owners", float64(both), 0)
		}
	}
}
