package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/e2e/lab"
)

// talkPort is where the partner listens.
const talkPort = 9011

// youngRates are connections a second: one below and one above the rate from which events gather for longer.
var youngRates = []int{500, 2000}

// young measures how old the oldest connection was that a crash lost, in a lab for each trial.
func (b *bench) young(ctx context.Context) (string, error) {
	rows := [][]string{{"new connections a second", "lost in a crash, median / most", "age of the oldest lost, ms, median / p95 / most"}}
	for _, rate := range youngRates {
		var counts, ages trials
		for n := range b.trials {
			lost, oldest, err := b.crashAmongYoung(ctx, rate)
			if err != nil {
				return "", fmt.Errorf("%d a second, trial %d: %w", rate, n+1, err)
			}
			counts = append(counts, float64(lost))
			ages.add(oldest)
			progress("young %d/%d: at %d a second %d were lost, the oldest of %v", n+1, b.trials, rate, lost, oldest.Round(100*time.Microsecond))
		}
		rows = append(rows, []string{fmt.Sprint(rate), fmt.Sprintf("%.0f / %.0f", counts.median(), counts.quantile(1)), ages.spread()})
	}
	return table(rows), nil
}

// crashAmongYoung cuts the holder's power while a pod opens connections, and looks which of them the successor's kernel lacks.
func (b *bench) crashAmongYoung(ctx context.Context, rate int) (lost int, oldest time.Duration, err error) {
	w, err := b.up("y", lab.Options{Nodes: 4, GatewayNodes: []int{1, 2, 3}})
	if err != nil {
		return 0, 0, err
	}
	defer func() { err = errors.Join(err, forgetAll(w), w.Close()) }()
	if err := (&ours{}).raise(w); err != nil {
		return 0, 0, err
	}
	holder, err := w.holder()
	if err != nil {
		return 0, 0, err
	}
	hangUp, err := listenOnly(w)
	if err != nil {
		return 0, 0, err
	}
	defer hangUp()
	var opened []opened
	defer func() {
		for _, c := range opened {
			c.Close()
		}
	}()
	opening, stop := context.WithCancel(ctx)
	defer stop()
	var g errgroup.Group
	g.Go(func() (err error) {
		opened, err = openAtRate(opening, w, rate)
		return err
	})
	err = wait(ctx, 1200*time.Millisecond+rand.N(200*time.Millisecond)) // they all fit into the listener's queue
	stop()
	crashed, haltErr := w.Halt(holder)
	if err := errors.Join(err, haltErr, g.Wait()); err != nil {
		return 0, 0, err
	}
	kept, err := portsAtSuccessor(w, holder)
	if err != nil {
		return 0, 0, err
	}
	for _, c := range opened {
		if c.at.Before(crashed) && !kept[uint16(c.LocalAddr().(*net.TCPAddr).Port)] {
			lost, oldest = lost+1, max(oldest, crashed.Sub(c.at))
		}
	}
	return lost, oldest, nil
}

// opened is a connection, and when it was established.
type opened struct {
	net.Conn
	at time.Time
}

// openAtRate opens connections that stay silent, until the context ends.
func openAtRate(ctx context.Context, w *world, rate int) (all []opened, _ error) {
	ns, err := w.Namespace(pod(4))
	if err != nil {
		return nil, err
	}
	err = ns.Do(func() error {
		for began := time.Now(); ; {
			time.Sleep(time.Until(began.Add(time.Duration(len(all)) * time.Second / time.Duration(rate))))
			c, err := new(net.Dialer).DialContext(ctx, "tcp", w.partnerPort(talkPort).String())
			if err != nil && ctx.Err() != nil {
				return nil
			}
			if err != nil {
				return err
			}
			all = append(all, opened{c, time.Now()})
		}
	})
	return all, err
}

// listenOnly has the partner's kernel establish connections, which no program accepts.
func listenOnly(w *world) (hangUp func(), err error) {
	ns, err := w.Namespace(lab.PartnerHost)
	if err != nil {
		return nil, err
	}
	var l net.Listener
	err = ns.Do(func() (err error) {
		l, err = net.Listen("tcp4", fmt.Sprintf(":%d", talkPort))
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("listen at the partner's: %w", err)
	}
	return func() { l.Close() }, nil
}

// portsAtSuccessor returns the pod's source ports of the connections that the next holder's kernel has.
func portsAtSuccessor(w *world, crashed int) (map[uint16]bool, error) {
	if _, err := w.PowerCut(crashed); err != nil { // a stopped gateway would not answer the question who holds
		return nil, err
	}
	successor, err := w.holder()
	if err != nil {
		return nil, err
	}
	c, err := newCrowd(w, successor)
	if err != nil {
		return nil, err
	}
	ports := map[uint16]bool{}
	err = c.inside(successor, func() error {
		_, err := conntrack.Dump(conntrack.Mark{}, func(e *conntrack.Entry) bool {
			if c.scope.Has(e) && e.Original.DstPort == talkPort {
				ports[e.Original.SrcPort] = true
			}
			return false
		})
		return err
	})
	return ports, err
}

// forgetAll empties the kernels: left to the end of their namespaces, which the kernel tidies up
// in the background, the connections of one trial would be in the way of the next.
func forgetAll(w *world) error {
	var errs []error
	for j := 1; j <= w.Options.Nodes; j++ {
		if out, err := w.Exec(lab.NodeName(j), "conntrack", "-F"); err != nil {
			errs = append(errs, fmt.Errorf("forget the connections of n%d: %w: %s", j, err, out))
		}
	}
	return errors.Join(errs...)
}
