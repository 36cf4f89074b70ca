package chaos

import (
	"bytes"
	"context"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"time"

	"github.com/sallyport/sallyport/e2e/lab"
)

// spreadDelay is short, so that the gateways spread the VIPs between faults, and during them.
const spreadDelay = time.Second

// spreadOut waits until each gateway holds its share of the VIPs, and checks that spreading has caused no storm.
func (r *run) spreadOut(ctx context.Context) error {
	w := r.world
	// A host that stalls causes failovers, and each one postpones spreading. So only a wait without any is a violation.
	for {
		_, before, err := w.moves()
		if err != nil {
			return err
		}
		uneven := w.await(ctx, wholeWithin, w.even(ctx), w.flows(r.kept, w.Options.GatewayNodes...))
		spread, others, err := w.moves()
		switch {
		case err != nil:
			return err
		case spread > 2*others:
			return violated("spreading has made %d moves after only %d other elections", spread, others)
		case uneven == nil:
			r.say("the VIPs are spread evenly, by %d moves after %d other elections", spread, others)
			return r.check()
		case others <= before || ctx.Err() != nil:
			return fmt.Errorf("all faults have ended, but: %w", uneven)
		}
		if err := r.check(); err != nil {
			return err
		}
	}
}

// even is the condition that no gateway holds more than its share of its group's VIPs.
func (w *world) even(ctx context.Context) func() error {
	return func() error {
		held := map[int]int{}
		for _, vip := range w.Options.VIPs {
			own := w.gatewaysOf(vip)
			rivals := slices.DeleteFunc(slices.Clone(w.Options.VIPs), func(v netip.Addr) bool { return !slices.Equal(w.gatewaysOf(v), own) })
			share := (len(rivals) + len(own) - 1) / len(own)
			j, _, err := w.holder(ctx, vip)
			if err != nil {
				return err
			}
			if held[j]++; held[j] > share {
				return fmt.Errorf("n%d holds more than %d VIPs", j, share)
			}
		}
		return nil
	}
}

// moves counts, in the gateways' logs, the moves of spreading and all other elections.
func (w *world) moves() (spread, others int, err error) {
	for _, j := range w.Options.GatewayNodes {
		p, err := w.Program(lab.Gateway, j)
		if err != nil {
			return 0, 0, err
		}
		log, err := os.ReadFile(p.Log)
		if err != nil {
			return 0, 0, err
		}
		spread += bytes.Count(log, []byte("moving a VIP to spread"))
		others += bytes.Count(log, []byte(`"reason":"elected"`))
	}
	return spread, others - spread, nil
}
