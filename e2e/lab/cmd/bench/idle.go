package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/sallyport/sallyport/e2e/lab"
)

// idleTime is the length of one trial. It is the interval of the gateway's count of connections.
const idleTime = 15 * time.Second

// idleTrials are fewer than other trials, because each is the mean of a long time.
func (b *bench) idleTrials() int { return max(1, b.trials/3) }

// idler is a kind of process in one lab.
type idler struct {
	*world
	title string
	role  lab.Role
	node  func() (int, error)
	// without is the same process on a node without the Services' addresses, or nil.
	without *idler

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

// idlers returns the processes to measure. It leaves the gateways' nodes without a selected pod.
func (w *world) idlers(suffix string) ([]*idler, error) {
	for _, j := range w.Options.GatewayNodes {
		if err := w.Annotate(pod(j), ""); err != nil {
			return nil, err
		}
	}
	at := func(p place) func() (int, error) { return func() (int, error) { return w.node(p) } }
	return []*idler{
		{world: w, title: "holder" + suffix, role: lab.Gateway, node: at(holderNode)},
		{world: w, title: "standby" + suffix, role: lab.Gateway, node: at(standbyNode)},
		{world: w, title: "agent" + suffix, role: lab.Agent, node: at(agentOnly)},
		{world: w, title: "agent without a selected pod" + suffix, role: lab.Agent, node: at(standbyNode)},
		// This agent reads the fence whenever it may have closed.
		{world: w, title: "the same on the holder's node" + suffix, role: lab.Agent, node: at(holderNode)},
	}, nil
}

// withManyAddresses gives each node of a way one address for each of 3,000 Services, as kube-proxy does in IPVS mode.
func withManyAddresses(v way) way {
	const services = 3000
	batch := []byte("link add kube-ipvs0 type bridge\n") // not every kernel has dummy links
	for i := range services {
		batch = fmt.Appendf(batch, "address add 10.100.%d.%d/32 dev kube-ipvs0\n", i/250, i%250+1)
	}
	start := v.make
	v.suffix += "a"
	v.make = func(w *world) error {
		for j := 1; j <= w.Options.Nodes; j++ {
			node, err := w.Namespace(lab.NodeName(j))
			if err != nil {
				return err
			}
			ip := node.Command("ip", "-batch", "-")
			ip.Stdin = bytes.NewReader(batch)
			if out, err := ip.CombinedOutput(); err != nil {
				return fmt.Errorf("add the Services' addresses to %s: %w: %s", node.Name, err, out)
			}
		}
		return start(w)
	}
	return v
}

// idleVIPs compares the CPU time of three gateways with thirty VIPs and with one.
func (b *bench) idleVIPs(ctx context.Context) (string, error) {
	rows := [][]string{{"CPU of three idle gateways, median", "1 VIP, % of one", "30 VIPs, % of one", "ratio"}}
	for _, timing := range []string{"default", "cloud"} {
		if !b.wants(timing) {
			continue
		}
		builds, err := b.idleGroups(ctx, timing)
		if err != nil {
			return "", err
		}
		for i, groups := range builds {
			one, thirty := b.totalCPU(groups[0]), b.totalCPU(groups[1])
			title := "`--timing " + timing + "`" + []string{"", ", `--beside`"}[i]
			rows = append(rows, []string{title, fmt.Sprintf("%.1f", 100*one.median()), fmt.Sprintf("%.1f", 100*thirty.median()), thirty.against(one).inRange()})
		}
	}
	return table(rows), nil
}

// idleGroups measures the gateways with one VIP and with thirty, of each build, at the same time.
func (b *bench) idleGroups(ctx context.Context, timing string) (builds [][2][]*idler, _ error) {
	binaries := []string{b.binary}
	if b.beside != "" {
		binaries = append(binaries, b.beside)
	}
	var all []*idler
	for _, binary := range binaries {
		var groups [2][]*idler
		for i, count := range []int{1, 30} {
			o := lab.Options{Binary: binary}
			for addr := theVIP; len(o.VIPs) < count; addr = addr.Next() {
				o.VIPs = append(o.VIPs, addr)
			}
			w, err := b.fourNodes(way{name: "vips", suffix: fmt.Sprintf("v%d%d", len(builds), i), options: o, make: (*world).start}, "--timing", timing)
			if err != nil {
				return nil, err
			}
			defer w.Close()
			for _, j := range w.Options.GatewayNodes {
				groups[i] = append(groups[i], &idler{world: w, role: lab.Gateway, node: func() (int, error) { return j, nil }})
			}
			all = append(all, groups[i]...)
		}
		builds = append(builds, groups)
	}
	return builds, b.watchIdle(ctx, all)
}

func (b *bench) totalCPU(group []*idler) trials {
	cpu := make(trials, b.idleTrials())
	for _, p := range group {
		for n, used := range p.cpu {
			cpu[n] += used
		}
	}
	return cpu
}

// idle measures the processes of all builds at the same time, without traffic and at the default timing.
func (b *bench) idle(ctx context.Context) (string, error) {
	var all []*idler
	for _, v := range b.ways() {
		suffix, wanted := map[string]string{idle: "", "beside": ", `--beside`"}[v.name]
		if !wanted {
			continue
		}
		var groups [2][]*idler
		for i, v := range []way{v, withManyAddresses(v)} {
			w, err := b.fourNodes(v)
			if err != nil {
				return "", err
			}
			defer w.Close()
			if groups[i], err = w.idlers([]string{"", ", 3,000 addresses"}[i] + suffix); err != nil {
				return "", err
			}
		}
		for i, p := range groups[1] {
			p.without = groups[0][i]
		}
		all = slices.Concat(all, groups[0], groups[1])
	}
	err := b.watchIdle(ctx, all)
	rows := [][]string{{"median", "CPU, % of one", "wake-ups per second", "resident, MB", "eBPF maps and programs, MB"}}
	for _, p := range all {
		if len(p.cpu) == 0 {
			err = errors.Join(err, fmt.Errorf("%s: the VIP moved in every trial: use a quieter machine", p.title))
		}
		if p.without != nil {
			progress("%s, CPU to the same without the addresses: %s", p.title, p.cpu.against(p.without.cpu).atMost(1.3))
		}
		rows = append(rows, []string{
			p.title, fmt.Sprintf("%.2f", 100*p.cpu.median()), fmt.Sprintf("%.0f", p.wakeUps.median()),
			fmt.Sprint(sumOf(p.pid, "status", "VmRSS") >> 10), fmt.Sprint(sumOf(p.pid, "fdinfo/*", "memlock") >> 20),
		})
	}
	return table(rows), err
}

// watchIdle runs the trials of all processes at the same time.
func (b *bench) watchIdle(ctx context.Context, all []*idler) error {
	err := wait(ctx, idleTime) // the work of the start is over by then
	for n := 0; n < b.idleTrials() && err == nil; n++ {
		ends := make([]func() error, len(all))
		for i, p := range all {
			if ends[i], err = p.begin(); err != nil {
				return err
			}
		}
		err = wait(ctx, idleTime)
		for _, end := range ends {
			err = errors.Join(err, end())
		}
		progress("idle %d/%d", n+1, b.idleTrials())
	}
	return err
}
