package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"os"
	"slices"
	"syscall"
	"time"

	"github.com/sallyport/sallyport/e2e/debian"
	"github.com/sallyport/sallyport/e2e/lab"
)

// bfdInterval is that of examples/bird.conf.
const bfdInterval = 100 * time.Millisecond

// racks is a lab with a routed VIP, FRR as the routers, and the manual's BIRD on the gateways' nodes.
type racks struct {
	ours
	programs, config string
}

// routedBlow is a fault of the holder of a routed VIP.
type routedBlow struct {
	name, title string
	// moves is true if the VIP gets another holder. bounded is true if the gap may be at most routedTarget times an ARP VIP's.
	moves, bounded bool
	strike, repair func(r *racks, holder int) error
}

const routedTarget = 1.5

var routedBlows = []routedBlow{
	{"stop", "graceful stop (`SIGTERM`)", true, false, (*racks).stop, (*racks).start},
	{"pause", "`SIGSTOP`", true, true, (*racks).pause, (*racks).resume},
	{"kill", "`kill -9`", true, true, (*racks).kill, (*racks).start},
	{"session", "BGP session lost (BIRD killed)", false, true, func(r *racks, j int) error { return r.w.Daemons(j)[0].Signal(syscall.SIGKILL) }, (*racks).startSpeaker},
	{"link", "crash of the node, its link goes down", true, false, func(r *racks, j int) error { return errors.Join(r.halt(j), r.w.CutUplink(j, "eth0")) }, (*racks).reboot},
	{"crash", "crash of the node, detected by BFD (3 × 100 ms)", true, false, (*racks).halt, (*racks).reboot},
}

func (r *racks) startSpeaker(j int) error { return r.w.StartBIRD(r.programs, j, r.config) }

func (r *racks) halt(j int) error {
	_, err := r.w.Halt(j)
	return err
}

func (r *racks) reboot(j int) error {
	if err := errors.Join(r.w.Reboot(j), r.w.Restore(j)); err != nil {
		return err
	}
	_, err := r.w.StartAgent(j)
	return errors.Join(err, r.start(j), r.startSpeaker(j))
}

// converged waits until all gateways stand by, and the routers have all sessions and routes.
func (r *racks) converged() (holder int, err error) {
	if err := r.whole(); err != nil {
		return 0, err
	}
	w := r.w
	err = lab.AwaitEvery(context.Background(), 50*time.Millisecond, patience, func() (err error) {
		if holder, err = w.holder(); err != nil {
			return err
		}
		for dst, want := range map[netip.Prefix][]int{lab.Covers[0]: w.Options.GatewayNodes, netip.PrefixFrom(w.Options.VIPs[0], 32): {holder}} {
			if got, err := w.RoutesTo(dst); !slices.Equal(got, want) {
				return fmt.Errorf("%s is routed to nodes %v (%v), want %v", dst, got, err, want)
			}
		}
		return errors.Join(w.BFDIsUp(1), w.BFDIsUp(2), w.BFDIsUp(3))
	})
	return holder, err
}

// routed measures the faults of a routed VIP, in turn with the crash of an ARP VIP's node.
func (b *bench) routed(ctx context.Context) (string, error) {
	programs, err := debian.BGP(ctx)
	if err != nil {
		return "", err
	}
	example, err := os.ReadFile("examples/bird.conf")
	if err != nil {
		return "", err
	}
	var arp suffered
	results := make([]suffered, len(routedBlows))
	for n := range b.trials {
		if err := b.crashWithARP(ctx, &arp); err != nil {
			return "", fmt.Errorf("trial %d with ARP: %w", n+1, err)
		}
		progress("routed %d/%d ARP     echo %4.0f ms", n+1, b.trials, 1e3*last(arp.echo))
		if err := b.strikeRouted(ctx, &racks{programs: programs, config: lab.AdaptExample(string(example))}, results); err != nil {
			return "", fmt.Errorf("trial %d: %w", n+1, err)
		}
	}
	row := func(title string, r suffered) []string {
		return []string{title, r.echo.millis(), r.echo.against(arp.echo).inRange(), fmt.Sprintf("%d of %d", r.lost, r.streams)}
	}
	rows := [][]string{{"fault of the holder", "UDP gap, ms, median / p95", "ratio to the first row (middle half)", "TCP connections lost"}, row("ARP VIP: crash of the node", arp)}
	for i, f := range routedBlows {
		if !b.wants(f.name) {
			continue
		}
		rows = append(rows, row("routed VIP: "+f.title, results[i]))
		if ratio := results[i].echo.against(arp.echo).median(); f.bounded {
			verdict(f.title+", against an ARP VIP's crash", ratio, routedTarget, ratio <= routedTarget, "%.2f")
		}
	}
	return table(rows), nil
}

func (b *bench) crashWithARP(ctx context.Context, r *suffered) (err error) {
	w, err := b.up("r", lab.Options{Nodes: 4, GatewayNodes: []int{1, 2, 3}})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, w.Close()) }()
	s := &ours{}
	if err := s.raise(w); err != nil {
		return err
	}
	return r.strike(ctx, w, s, blows[slices.IndexFunc(blows, func(f blow) bool { return f.name == "crash" })])
}

// strikeRouted is one trial of every fault, in one lab.
func (b *bench) strikeRouted(ctx context.Context, r *racks, results []suffered) (err error) {
	w, err := b.up("r", lab.Options{Racks: true, VIPs: []netip.Addr{netip.MustParseAddr("198.51.100.10")}})
	if err != nil {
		return err
	}
	defer func() {
		if err != nil {
			err = fmt.Errorf("%w\n%s", err, w.LogTails(8))
		}
		err = errors.Join(err, w.Close())
	}()
	r.w = w
	if err := errors.Join(w.StartRouters(lab.Routers{Programs: r.programs, BFD: bfdInterval}), r.startSpeaker(1), r.startSpeaker(2), r.startSpeaker(3), w.start()); err != nil {
		return err
	}
	for i, f := range routedBlows {
		if !b.wants(f.name) {
			continue
		}
		if err := r.measure(ctx, f, &results[i]); err != nil {
			return fmt.Errorf("%s: %w", f.title, err)
		}
		progress("routed       %-7s echo %4.0f ms; lost %d of %d", f.name, 1e3*last(results[i].echo), results[i].lost, results[i].streams)
	}
	return nil
}

// measure is one fault and its end.
func (r *racks) measure(ctx context.Context, f routedBlow, result *suffered) error {
	w := r.w
	holder, err := r.converged()
	if err != nil {
		return err
	}
	c, err := startClients(w, pod(4))
	if err != nil {
		return err
	}
	// The pause lets BFD reach its interval, and picks a moment of the heartbeats' period by chance.
	if err := errors.Join(w.replicated(others(w.Options.GatewayNodes, holder), c.asking, c.pushed), wait(ctx, time.Second+rand.N(200*time.Millisecond))); err != nil {
		return err
	}
	at := time.Now()
	if err := f.strike(r, holder); err != nil {
		return err
	}
	if err := lab.AwaitEvery(ctx, 20*time.Millisecond, patience, func() error {
		if got, err := w.RoutesTo(netip.PrefixFrom(w.Options.VIPs[0], 32)); err != nil || slices.Contains(got, holder) || f.moves && len(got) == 0 {
			return fmt.Errorf("the VIP is routed to nodes %v (%v)", got, err)
		}
		return nil
	}); err != nil {
		return err
	}
	lost, err := c.served(ctx, time.Now())
	if err := errors.Join(err, wait(ctx, 300*time.Millisecond)); err != nil { // a second gap would be seen
		return err
	}
	over := time.Now()
	echo, _, _, _ := c.stop()
	result.lost, result.streams = result.lost+lost, result.streams+2
	result.echo.add(longest(echo, at, over))
	return f.repair(r, holder)
}
