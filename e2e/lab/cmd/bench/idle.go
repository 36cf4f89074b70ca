package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/sallyport/sallyport/e2e/lab"
)

// idleTime is the length of one trial. It is the interval of the gateway's count of connections.
const idleTime = 15 * time.Second

// idler is a kind of process in one lab.
type idler struct {
	*world
	title string
	role  lab.Role
	node  func() (int, error)

	pid          int
	cpu, wakeUps trials // per second
}

// begin starts a trial, and returns what ends it. A trial does not count if the VIP has moved meanwhile.
func (p *idler) begin() (end func() error, _ error) {
	j, err := p.node()
	if err != nil {
		return nil, err
	}
	program, err := p.Program(p.role, j)
	if err != nil {
		return nil, err
	}
	p.pid = program.Pid
	switches := func() float64 { return float64(sumOf(p.pid, "task/*/status", "voluntary_ctxt_switches")) }
	began, cpu, wakeUps := time.Now(), processTime(p.pid), switches()
	return func() error {
		took, cpu, wakeUps := time.Since(began).Seconds(), processTime(p.pid)-cpu, switches()-wakeUps
		now, err := p.node()
		if now == j {
			p.cpu, p.wakeUps = append(p.cpu, cpu/took), append(p.wakeUps, wakeUps/took)
		}
		return err
	}, nil
}

// idlers returns the processes to measure. It leaves the first node without a selected pod.
func (w *world) idlers(suffix string) ([]*idler, error) {
	at := func(p place) func() (int, error) { return func() (int, error) { return w.node(p) } }
	return []*idler{
		{world: w, title: "holder" + suffix, role: lab.Gateway, node: at(holderNode)},
		{world: w, title: "standby" + suffix, role: lab.Gateway, node: at(standbyNode)},
		{world: w, title: "agent" + suffix, role: lab.Agent, node: at(agentOnly)},
		{world: w, title: "agent without a selected pod" + suffix, role: lab.Agent, node: func() (int, error) { return 1, nil }},
	}, w.Annotate(pod(1), "")
}

// idle measures the processes of all builds at the same time, without traffic and at the default timing.
func (b *bench) idle(ctx context.Context) (string, error) {
	var all []*idler
	for _, v := range b.ways() {
		suffix, wanted := map[string]string{idle: "", "beside": ", `--beside`"}[v.name]
		if !wanted {
			continue
		}
		w, err := b.fourNodes(v)
		if err != nil {
			return "", err
		}
		defer w.Close()
		more, err := w.idlers(suffix)
		if err != nil {
			return "", err
		}
		all = append(all, more...)
	}
	err := wait(ctx, idleTime) // the work of the start is over by then
	for n := 0; n < b.trials && err == nil; n++ {
		ends := make([]func() error, len(all))
		for i, p := range all {
			if ends[i], err = p.begin(); err != nil {
				return "", err
			}
		}
		err = wait(ctx, idleTime)
		for _, end := range ends {
			err = errors.Join(err, end())
		}
		progress("idle %d/%d", n+1, b.trials)
	}
	rows := [][]string{{"median", "CPU, % of one", "wake-ups per second", "resident, MB", "eBPF maps and programs, MB"}}
	for _, p := range all {
		if len(p.cpu) == 0 {
			err = errors.Join(err, fmt.Errorf("%s: the VIP moved in every trial: use a quieter machine", p.title))
		}
		rows = append(rows, []string{
			p.title, fmt.Sprintf("%.2f", 100*p.cpu.median()), fmt.Sprintf("%.0f", p.wakeUps.median()),
			fmt.Sprint(sumOf(p.pid, "status", "VmRSS") >> 10), fmt.Sprint(sumOf(p.pid, "fdinfo/*", "memlock") >> 20),
		})
	}
	return table(rows), err
}
