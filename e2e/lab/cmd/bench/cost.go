package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"strconv"
	"strings"
	"time"

	"github.com/sallyport/sallyport/e2e/lab"
)

// spender is a contender of the section cost.
type spender struct {
	title  string
	binary string // "": that of --binary
	pair   *pair
	pids   map[int][]int // of the gateways' processes, by node
	side   side          // nil without processes

	idleCPU             trials // of the holder, per second
	cpu, wakeUps, whole trials // per connection
}

// spent is the CPU time and the wake-ups of processes.
type spent struct{ cpu, wakeUps float64 }

func (s *spender) spent(nodes ...int) (sum spent) {
	for _, j := range nodes {
		for _, pid := range s.pids[j] {
			sum.cpu += processTime(pid)
			sum.wakeUps += float64(sumOf(pid, "task/*/status", "voluntary_ctxt_switches"))
		}
	}
	return sum
}

func (a spent) less(b spent) spent { return spent{a.cpu - b.cpu, a.wakeUps - b.wakeUps} }

// round paces no exchanges, and then perSecond. The difference is their cost.
func (s *spender) round() (err error) {
	holder := 0
	if s.side != nil {
		if holder, err = s.side.holder(); err != nil {
			return err
		}
	}
	all, err := s.pair.exchanges(perSecond)
	if err != nil {
		return err
	}
	gateways := s.pair.Options.GatewayNodes
	first, held, began := s.spent(gateways...), s.spent(holder), time.Now()
	err = s.pair.paced(nil)
	second, idle, took := s.spent(gateways...), s.spent(holder).less(held), time.Since(began).Seconds()
	err = errors.Join(err, s.pair.paced(all))
	extra := s.spent(gateways...).less(second).less(second.less(first))
	whole := extra.cpu
	for _, e := range all {
		whole += e.used
	}
	s.idleCPU = append(s.idleCPU, idle.cpu/took)
	s.cpu = append(s.cpu, extra.cpu/perSecond)
	s.wakeUps = append(s.wakeUps, extra.wakeUps/perSecond)
	s.whole = append(s.whole, whole/perSecond)
	return err
}

// raise lets traffic flow, and finds the gateways' processes.
func (s *spender) raise(w *world) (err error) {
	if s.side == nil {
		err = w.HandMadeTunnel(1)
	} else {
		err = s.side.raise(w)
	}
	if err = errors.Join(err, w.asSeparateHosts()); err != nil {
		return err
	}
	s.pids = map[int][]int{}
	for _, p := range w.programs() {
		if p.Role == lab.Gateway {
			s.pids[p.Node] = []int{p.Pid}
		}
	}
	if v, is := s.side.(*vrrp); is {
		for d, cmd := range v.daemons {
			if _, err := w.Exec(lab.NodeName(d.node), "sysctl", "net.netfilter.nf_conntrack_events=1"); err != nil { // asSeparateHosts knows only our gateways
				return err
			}
			pid := cmd.Process.Pid
			if d.program == "keepalived" { // its child does the work
				text, _ := os.ReadFile(v.file(d.node, "keepalived.vrrp.pid"))
				if pid, err = strconv.Atoi(strings.TrimSpace(string(text))); err != nil {
					return fmt.Errorf("find the VRRP process on n%d: %w", d.node, err)
				}
			}
			s.pids[d.node] = append(s.pids[d.node], pid)
		}
	}
	s.pair, err = w.pair(pod(4), w.partnerPort(pathPort))
	return err
}

// cost measures one build after the other, because two elections at the default timing would disturb each other.
func (b *bench) cost(ctx context.Context) (string, error) {
	if !haveKeepalived() || !have("conntrackd") {
		return "", errors.New("a baseline is missing: apt-get install keepalived conntrackd")
	}
	rows := [][]string{{
		"median", "gateways' CPU time per connection, µs", "to conntrackd", "wake-ups per connection", "whole connection to hand-made",
		"idle holder's CPU to keepalived and conntrackd",
	}}
	builds := []*spender{{title: "sallyport", side: &ours{}}}
	if b.beside != "" {
		builds = append(builds, &spender{title: "the program of `--beside`", side: &ours{}, binary: b.beside})
	}
	for _, build := range builds {
		more, err := b.costOf(ctx, build)
		if err != nil {
			return "", err
		}
		rows = append(rows, more...)
	}
	return table(rows), nil
}

// costOf measures a build and the baselines in turn, round by round.
func (b *bench) costOf(ctx context.Context, build *spender) (rows [][]string, _ error) {
	tunnel := &spender{title: "hand-made VXLAN"}
	theirs := &spender{title: "keepalived 20 ms, conntrackd", side: &vrrp{advert: "0.02", replicate: true}}
	all := []*spender{tunnel, theirs, build}
	for i, s := range all {
		w, err := b.up(fmt.Sprint("c", i), lab.Options{Nodes: 4, GatewayNodes: []int{1, 2, 3}, Binary: s.binary})
		if err != nil {
			return nil, err
		}
		defer w.Close()
		if s.side != nil {
			defer func() { _ = s.side.down() }() // the lab's end kills what is left
		}
		if err := s.raise(w); err != nil {
			return nil, fmt.Errorf("%s: %w\n%s", s.title, err, w.LogTails(10))
		}
		defer s.pair.close()
	}
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	for n := range b.trials {
		for i := range all {
			s := all[(i+n)%len(all)]
			if err := errors.Join(ctx.Err(), s.round()); err != nil {
				return nil, fmt.Errorf("round %d of %s: %w", n+1, s.title, err)
			}
		}
		progress("cost %d/%d", n+1, b.trials)
	}
	for _, s := range all[1:] {
		rows = append(rows, []string{
			s.title, fmt.Sprintf("%.0f", 1e6*s.cpu.median()), s.cpu.against(theirs.cpu).inRange(), fmt.Sprintf("%.0f", s.wakeUps.median()),
			s.whole.against(tunnel.whole).inRange(), s.idleCPU.against(theirs.idleCPU).inRange(),
		})
	}
	return rows, nil
}
