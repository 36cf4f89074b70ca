package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"runtime"
	"time"

	"github.com/sallyport/sallyport/e2e/lab"
)

const (
	blockTenants = 1000
	blockTarget  = 1.5
)

// tenantLab is a lab whose tenants each have a route and an idle connection.
type tenantLab struct {
	title   string
	options lab.Options
	tenants int

	*stretch
	conns []net.Conn
	idle  idler
	gaps  trials
}

// egressIP is the source address of the measured route. Of a block it has the address that is announced last.
func (w *world) egressIP() netip.Addr {
	if block, has := w.Options.Blocks[w.Options.VIPs[0]]; has {
		return lab.Nth(block, blockTenants)
	}
	return w.Options.VIPs[0]
}

// idleColumn has only ratios, because the section idle has the figure.
const idleColumn = "idle holder's CPU"

// blocks compares each lab of a group with the group's first, which has the same routes on one VIP.
func (b *bench) blocks(ctx context.Context) (string, error) {
	blocks := lab.BlocksOf(netip.MustParseAddr("192.0.2.10"))
	rows := [][]string{{"median (ratio to one VIP)", "gap after `kill -9`, ms", idleColumn, "datagram out, µs", "datagram back, µs", "connection, µs"}}
	for _, group := range []struct {
		name string
		labs []*tenantLab
	}{
		{"arp", []*tenantLab{
			{title: "one VIP", tenants: blockTenants},
			{title: "block with a static route", tenants: blockTenants, options: lab.Options{Blocks: blocks}},
			{title: "on-link block", tenants: blockTenants, options: lab.Options{Blocks: blocks, BlocksOnLink: true}},
			{title: "one VIP without tenants"},
		}},
		{"routed", []*tenantLab{
			{title: "one routed VIP", tenants: blockTenants, options: lab.Options{Routed: true}},
			{title: "block of a routed VIP", tenants: blockTenants, options: lab.Options{Routed: true, Blocks: blocks}},
		}},
	} {
		if !b.wants(group.name) {
			continue
		}
		if err := b.measureTenantLabs(ctx, group.labs); err != nil {
			return "", err
		}
		for _, l := range group.labs {
			rows = append(rows, l.row(group.labs[0], rows[0][1:]))
		}
	}
	return table(rows), nil
}

func (l *tenantLab) figures() []float64 {
	return []float64{1e3 * l.gaps.median(), 100 * l.idle.cpu.median(), 1e6 * l.there.median(), 1e6 * l.back.median(), 1e6 * l.turnTimes.connect.median()}
}

func (l *tenantLab) row(base *tenantLab, columns []string) []string {
	row := []string{l.title}
	for i, value := range l.figures() {
		ratio := value / base.figures()[i]
		cell := fmt.Sprintf("(%.2f)", ratio)
		if columns[i] != idleColumn {
			cell = fmt.Sprintf("%.1f %s", value, cell)
		}
		row = append(row, cell)
		if l.options.Blocks != nil && !l.options.BlocksOnLink {
			verdict(l.title+": "+columns[i]+", against one VIP", ratio, blockTarget, ratio <= blockTarget, "%.2f")
		}
	}
	return row
}

func (b *bench) measureTenantLabs(ctx context.Context, labs []*tenantLab) (err error) {
	for i, l := range labs {
		progress("blocks: making %s", l.title)
		defer func() { err = errors.Join(err, l.down()) }()
		if err := l.raise(b, fmt.Sprint("t", i)); err != nil {
			return fmt.Errorf("%s: %w", l.title, err)
		}
	}
	inTurns := func(what string, trials int, measure func(*tenantLab) error) error {
		progress("blocks: %s", what)
		for n := range trials * len(labs) {
			l := labs[n%len(labs)]
			if err := errors.Join(ctx.Err(), l.settle(), measure(l)); err != nil {
				return fmt.Errorf("%s of %s: %w\n%s", what, l.title, err, l.LogTails(8))
			}
		}
		return nil
	}
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	if err := b.idleTenantLabs(ctx, labs); err != nil {
		return err
	}
	if err := inTurns("sockets", 1, func(l *tenantLab) error { return l.open(false) }); err != nil {
		return err
	}
	if err := inTurns("packets", b.trials, func(l *tenantLab) error { return l.round(pathExchanges) }); err != nil {
		return err
	}
	if err := inTurns("connections", b.trials, func(l *tenantLab) error { return l.connections(pathConnects) }); err != nil {
		return err
	}
	return inTurns("failovers", b.trials, func(l *tenantLab) error { return l.failOver(ctx) })
}

func (l *tenantLab) raise(b *bench, suffix string) error {
	l.options.Nodes = 4
	l.options.GatewayNodes = []int{2, 3, 4} // the measured pod is on the first node that does not hold the VIP
	w, err := b.up(suffix, l.options)
	if err != nil {
		return err
	}
	l.stretch = &stretch{world: w, asker: -1, answerer: -1, listener: -1, stream: -1, sink: -1}
	l.idle = idler{world: w, role: lab.Gateway, node: w.holder}
	tenants, err := w.AddTenants(l.tenants, 1)
	if err := errors.Join(err, w.start(), w.asSeparateHosts()); err != nil {
		return err
	}
	for _, t := range tenants {
		c, _, err := w.DialAs(t, patience)
		if err != nil {
			return fmt.Errorf("%s: %w", t.Name, err)
		}
		l.conns = append(l.conns, c)
	}
	return l.settle()
}

func (l *tenantLab) down() error {
	for _, c := range l.conns {
		_ = c.Close()
	}
	if l.stretch == nil {
		return nil
	}
	return l.close()
}

// settle waits until all gateways stand by, and routes a routed VIP to its holder.
func (l *tenantLab) settle() error {
	if err := (&ours{l.world}).whole(); err != nil {
		return err
	}
	holder, err := l.holder()
	return errors.Join(err, l.RouteVIPs(holder))
}

// idleTenantLabs measures all holders at the same time. A trial is as long as the interval of the periodic apply.
func (b *bench) idleTenantLabs(ctx context.Context, labs []*tenantLab) error {
	progress("blocks: idle")
	err := wait(ctx, idleTime) // the work of the start is over by then
	for range 1 + b.trials/5 {
		var ends []func() error
		for _, l := range labs {
			end, err := l.idle.begin()
			if err != nil {
				return err
			}
			ends = append(ends, end)
		}
		err = errors.Join(err, wait(ctx, 2*idleTime))
		for _, end := range ends {
			err = errors.Join(err, end())
		}
	}
	for _, l := range labs {
		if len(l.idle.cpu) == 0 {
			err = errors.Join(err, fmt.Errorf("%s: the VIP moved in every trial: use a quieter machine", l.title))
		}
	}
	return err
}

// failOver kills the holder, and starts it again.
func (l *tenantLab) failOver(ctx context.Context) error {
	echo, err := l.StartEcho(pod(1), l.partner(), time.Millisecond)
	if err != nil {
		return err
	}
	defer echo.Stop()
	holder, err := l.holder()
	// The pause picks a moment of the heartbeats' period by chance.
	if err := errors.Join(err, wait(ctx, 300*time.Millisecond+rand.N(200*time.Millisecond))); err != nil {
		return err
	}
	gateways := &ours{l.world}
	at := time.Now()
	if err := errors.Join(gateways.kill(holder), l.servedWithout(ctx, holder, echo)); err != nil {
		return err
	}
	l.gaps.add(longest(echo.Report(), at, time.Now()))
	return errors.Join(gateways.start(holder), gateways.whole())
}

// servedWithout waits until another node has the VIP and the echo is answered. A killed holder's kernel forwards until its lease ends.
func (l *tenantLab) servedWithout(ctx context.Context, holder int, echo *lab.Echo) error {
	var moved time.Time
	return lab.AwaitEvery(ctx, 100*time.Millisecond, patience, func() error {
		if moved.IsZero() {
			if nodes, err := l.Holders(l.Options.VIPs[0]); len(others(nodes, holder)) == 0 {
				return errors.Join(errors.New("the VIP has not moved"), err)
			}
			moved = time.Now()
		}
		if _, answered := echo.Report().NextReply(moved); !answered {
			return errors.New("the echo has no answer")
		}
		return nil
	})
}
