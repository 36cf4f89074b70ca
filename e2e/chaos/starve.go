package chaos

import (
	"context"
	"errors"
	"time"

	"github.com/sallyport/sallyport/e2e/lab"
)

// starvedFor is how long memory pressure lasts before the other faults of its step strike.
const starvedFor = 2 * time.Second

// starve begins the step's memory pressure, if it has any. The pressure must not evict the gateways' programs.
func (w *world) starve(ctx context.Context, s Step) (relieve func() error, err error) {
	if !s.Starved {
		return func() error { return nil }, nil
	}
	before := w.GatewayFaults()
	if relieve, err = w.Starve(); err != nil {
		return nil, err
	}
	select {
	case <-ctx.Done():
	case <-time.After(starvedFor):
	}
	if faults := w.GatewayFaults() - before; faults > lab.StrayFaults {
		return nil, errors.Join(violated("memory pressure has cost the gateways %d major page faults", faults), relieve())
	}
	return relieve, ctx.Err()
}
