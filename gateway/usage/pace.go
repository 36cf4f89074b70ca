package usage

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/election"
	"github.com/sallyport/sallyport/snat"
)

// The census makes a gateway's only periodic dump, so it also tends the entries (see conntrack.Tending). While few
// connections begin, it counts a large table less often.

const (
	// A calm census rests for calmFactor times the CPU time of a count, and at most for longestRest.
	calmFactor  = 300
	longestRest = time.Minute
	// fewConnections are an eighth of the upper range of ports.
	fewConnections = 4096
)

// calmFor returns how long after a count of that cost the next one may come, if at most begun connections have begun since.
func (v verdict) calmFor(cost time.Duration, begun int) time.Duration {
	if len(v.restrictions) > 0 || begun >= min(v.shareRoom, v.limitRoom, fewConnections) {
		return 0
	}
	return min(calmFactor*cost, longestRest)
}

// routePackets returns the routes' packets that have passed netfilter. They include the first one of each connection.
func (c *Census) routePackets(ctx context.Context) (sum uint64, known bool) {
	counts, err := c.cfg.Counters(ctx) // the status reports a failure
	plan, _ := c.env.Planned()
	for i := range plan.Routes {
		sum += counts[snat.RouteCounter(plan.Routes[i].ID)].Packets
	}
	return sum, err == nil
}

// watchPackets returns a function that counts routePackets from now on, up to fewConnections.
func (c *Census) watchPackets(ctx context.Context) func() int {
	before, knownBefore := c.routePackets(ctx)
	return func() int {
		if now, known := c.routePackets(ctx); known && knownBefore {
			return int(min(now-before, fewConnections)) // the difference wraps if the counters were reset
		}
		return fewConnections
	}
}

func (c *Census) gotVIPSince(t time.Duration) bool {
	return slices.ContainsFunc(c.env.States(), func(s election.Status) bool { return s.Role == election.Holder && s.Since > t })
}

// walk shows the entries of the gateway's zone to see, and tends them if half of the time until that is due has passed.
func (c *Census) walk(now time.Duration, last bool, see func(*conntrack.Entry)) error {
	timeouts, tendErr := conntrack.ReadTimeouts()
	tending := conntrack.Tending{Timeouts: timeouts, Zone: c.env.SNAT.Zone, Mask: c.env.SNAT.Tunnel.Marks.Mask, Last: last}
	for _, w := range c.env.Ways {
		tending.Marks = append(tending.Marks, w.Mark)
	}
	every := timeouts.TendEvery()
	tends := tendErr == nil && (last || now-c.tended >= every/2 || c.nextTending == 0)
	if _, err := (conntrack.Filter{Zone: c.env.SNAT.Zone}).Dump(func(e *conntrack.Entry) bool {
		if tends {
			tending.See(e)
		}
		see(e)
		return false
	}); err != nil {
		return err
	}
	if tends {
		c.tended = now
	}
	c.nextTending = c.tended + every
	if err := errors.Join(tendErr, tending.Finish()); err != nil {
		c.env.Log.Warn("idle connections may expire early", "error", err)
		c.nextTending = now + countEvery
	}
	return nil
}

func (c *Census) tendAtExit() {
	if err := c.walk(c.tended, true, func(*conntrack.Entry) {}); err != nil {
		c.env.Log.Warn("idle connections may expire early", "error", err)
	}
}
