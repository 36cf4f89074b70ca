package main

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"time"

	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/e2e/lab"
)

const (
	// dumpsWithin is the longest interval of a periodic dump.
	dumpsWithin = time.Minute
	// noticedWithin is how long the programs take to notice new entries.
	noticedWithin = 16 * time.Second
	podDeletions  = 3
	resetLeaks    = 6
	plannedMoves  = 8
)

// besideEntries is one column of the section entries.
type besideEntries struct {
	title, binary string
	entries       int

	idleAgent, idleForeign, idleOwn float64 // shares of a CPU, beyond those with an empty table
	agentDeletion, gatewayDeletion  trials  // CPU seconds
	longestBlock                    float64 // seconds
	elections, leaks                uint64
}

// largeTable measures what a large conntrack table costs. All namespaces share one hash table, so only one lab is up at a time.
func (b *bench) largeTable(ctx context.Context) (string, error) {
	sizes := []string{"all", "tenth"}
	if err := b.among("entries", sizes); err != nil {
		return "", err
	}
	var columns []*besideEntries
	for i, n := range []int{b.entries, b.entries / 10} {
		if !b.wants(sizes[i]) {
			continue
		}
		columns = append(columns, &besideEntries{title: fmt.Sprint(n, " entries"), binary: b.binary, entries: n})
		if b.beside != "" {
			columns = append(columns, &besideEntries{title: fmt.Sprint(n, ", the other build"), binary: b.beside, entries: n})
		}
	}
	rows := [][]string{
		{"figure"}, {"idle agent, further % of a CPU"}, {"idle gateway, the same, foreign / own entries"}, {"longest block of a CPU, ms"},
		{"a pod's deletion, agent / gateway, CPU ms"}, {fmt.Sprintf("needless elections in %d handovers and %[1]d route deletions", plannedMoves)},
		{fmt.Sprintf("reported of %d leaks that end in a reset", resetLeaks)},
	}
	for _, c := range columns {
		oneNode := lab.Options{Binary: c.binary, Nodes: 1, GatewayNodes: []int{1}, PodsPerNode: 1 + 2*podDeletions, GatewayArgs: []string{"--timing", "wan"}}
		err := b.inStartedLab(ctx, oneNode, c.onOneNode)
		if err == nil {
			err = b.inStartedLab(ctx, lab.Options{Binary: c.binary}, c.countElections)
		}
		progress("entries: %+v", *c)
		if err != nil {
			return "", fmt.Errorf("%s: %w", c.title, err)
		}
		for i, cell := range []string{
			c.title, fmt.Sprintf("%.1f", 100*c.idleAgent), fmt.Sprintf("%.1f / %.1f", 100*c.idleForeign, 100*c.idleOwn), fmt.Sprintf("%.0f", 1e3*c.longestBlock),
			fmt.Sprintf("%.0f / %.0f", 1e3*c.agentDeletion.median(), 1e3*c.gatewayDeletion.median()), fmt.Sprint(c.elections), fmt.Sprint(c.leaks),
		} {
			rows[i] = append(rows[i], cell)
		}
	}
	return table(rows), nil
}

func (b *bench) inStartedLab(ctx context.Context, o lab.Options, measure func(context.Context, *world) error) error {
	w, err := b.up("e", o)
	if err != nil {
		return err
	}
	if err = w.start(); err == nil {
		err = measure(ctx, w)
	}
	if err != nil {
		err = fmt.Errorf("%w\n%s", err, w.LogTails(10))
	}
	return errors.Join(err, w.Close())
}

// withEntries runs do while a host has the entries. They are a gateway's if the scope has a VIP.
func (c *besideEntries) withEntries(w *world, host string, scope conntrack.Scope, do func() error) error {
	entries := make([]conntrack.Entry, c.entries)
	for i := range entries {
		e := scope.Entry(crowdFlow(i))
		if e.Timeout = 24 * time.Hour; !scope.VIP.IsValid() {
			e.Reply = e.Original.Inverse()
		}
		entries[i] = e
	}
	ns, err := w.Namespace(host)
	if err != nil {
		return err
	}
	var table *conntrack.Writer
	if err := ns.Do(func() (err error) { table, err = conntrack.NewWriter(); return err }); err != nil {
		return err
	}
	defer table.Close()
	if err := table.Add(entries); err != nil {
		return fmt.Errorf("give fewer --entries, or raise nf_conntrack_max: %.200s", err.Error())
	}
	return errors.Join(do(), table.Delete(entries))
}

func (c *besideEntries) onOneNode(ctx context.Context, w *world) error {
	own, err := newCrowd(w, 1)
	if err == nil { // this address also answers a leak
		err = w.Manifests.WriteRoute("payments", route(w.egressIP(), lab.PublicAddr))
	}
	if err != nil {
		return err
	}
	programs := w.programs() // the gateway, then the agent
	used := func(do func() error) (gateway, agent float64, err error) {
		gateway = -processTime(programs[0].Pid)
		agent = -processTime(programs[1].Pid)
		err = do()
		return gateway + processTime(programs[0].Pid), agent + processTime(programs[1].Pid), err
	}
	idle := func(d time.Duration) (gateway, agent float64, err error) {
		_ = wait(ctx, noticedWithin) // the next wait fails too
		gateway, agent, err = used(func() error { return wait(ctx, d) })
		return gateway / d.Seconds(), agent / d.Seconds(), err
	}
	deleted := 1
	deletePods := func() (ofGateway, ofAgent trials, err error) {
		longest, err := longestBlock(programs, func() error {
			for range podDeletions {
				deleted++
				gateway, agent, err := used(func() error { return errors.Join(w.RemovePod(fmt.Sprint("pod-1-", deleted)), wait(ctx, 3*time.Second)) })
				if err != nil {
					return err
				}
				ofGateway = append(ofGateway, gateway)
				ofAgent = append(ofAgent, agent)
			}
			return nil
		})
		c.longestBlock = max(c.longestBlock, longest)
		return ofGateway, ofAgent, err
	}
	emptyGateway, emptyAgent, err := idle(dumpsWithin / 2)
	if err != nil {
		return err
	}
	if err := c.withEntries(w, lab.NodeName(1), conntrack.Scope{}, func() error {
		gateway, agent, err := idle(dumpsWithin)
		c.idleForeign = max(0, gateway-emptyGateway)
		c.idleAgent = max(0, agent-emptyAgent)
		if err == nil {
			c.gatewayDeletion, c.agentDeletion, err = deletePods()
		}
		return err
	}); err != nil {
		return err
	}
	if err := c.withEntries(w, pod(1), conntrack.Scope{}, func() error { _, _, err := deletePods(); return err }); err != nil {
		return err
	}
	return c.withEntries(w, lab.NodeName(1), own.scope, func() error {
		leaked := make(chan error)
		go func() { leaked <- w.leakAndReset(ctx) }()
		gateway, _, err := idle(dumpsWithin)
		c.idleOwn = max(0, gateway-emptyGateway)
		s, statusErr := w.status(lab.Agent, 1)
		c.leaks = s.WrongSourceConnections
		return errors.Join(err, statusErr, <-leaked)
	})
}

// leakAndReset lets other software undo the steering of some connections, each of which ends with a reset.
func (w *world) leakAndReset(ctx context.Context) error {
	rule := fmt.Sprintf("table ip other { chain c { type filter hook prerouting priority -50; tcp dport %d meta mark set 0 ct mark set 0; }; }", lab.TCPPort)
	if _, err := w.Exec(lab.NodeName(1), "nft", rule); err != nil {
		return err
	}
	for range resetLeaks {
		conn, err := w.Dial(pod(1), netip.AddrPortFrom(lab.PublicAddr, lab.TCPPort), patience)
		if err != nil {
			return err
		}
		_, err = conn.Read(make([]byte, 100))
		if err := errors.Join(err, conn.SetLinger(0), conn.Close(), wait(ctx, 7*time.Second)); err != nil {
			return err
		}
	}
	return nil
}

// countElections has the entries in a pod's namespace, as with a sidecar.
func (c *besideEntries) countElections(ctx context.Context, w *world) error {
	term := func() (uint64, error) {
		holder, err := w.holder()
		if err != nil {
			return 0, err
		}
		s, err := w.status(lab.Gateway, holder)
		if err != nil {
			return 0, err
		}
		return s.VIPs[0].Term, nil
	}
	handOver := func() error {
		holder, err := w.holder()
		if err == nil {
			_, err = w.handOver(ctx, holder)
		}
		return err
	}
	return c.withEntries(w, pod(1), conntrack.Scope{}, func() error {
		first, err := term()
		for i := 0; i < plannedMoves && err == nil; i++ {
			err = errors.Join(
				w.Manifests.WriteRoute("brief", route(w.egressIP(), lab.PublicAddr)), lab.Await(patience, handOver), wait(ctx, tidied),
				w.Manifests.Remove("EgressRoute", "", "brief"), wait(ctx, tidied),
			)
		}
		last, lastErr := term()
		c.elections = last - first - plannedMoves
		return errors.Join(err, lastErr)
	})
}
