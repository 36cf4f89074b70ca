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

// The Census makes a gateway's only periodic conntrack dump, so it also refreshes the entries' timeouts (see
// conntrack.Refresh). While few connections begin, it is "calm", and counts a large table less often.

const (
	// A calm census rests for calmFactor times the CPU time of a count, and at most for longestRest.
	calmFactor  = 300
	longestRest = time.Minute
	// fewConnections are an eighth of the upper range of ports.
	fewConnections = 4096
)

// calmFor returns how long the next count may be put off, or 0 if it may not. cost is the CPU time of the last count, and begun
// is an upper bound of the connections that have begun since.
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

// walk dumps the conntrack entries of the gateway's zone and passes each to see. It also refreshes their timeouts if half of
// the refresh interval has passed, or if last is true because the gateway exits.
func (c *Census) walk(now time.Duration, last bool, see func(*conntrack.Entry)) error {
	timeouts, refreshErr := conntrack.ReadTimeouts()
	refresh := conntrack.Refresh{Timeouts: timeouts, Zone: c.env.SNAT.Zone, Mask: c.env.SNAT.Tunnel.Marks.Mask, Last: last}
	for _, w := range c.env.PolicyRoutes {
		refresh.Marks = append(refresh.Marks, w.Mark)
	}
	every := timeouts.RefreshEvery()
	refreshes := refreshErr == nil && (last || now-c.refreshed >= every/2 || c.nextRefresh == 0)
	if _, err := (conntrack.Filter{Zone: c.env.SNAT.Zone}).Dump(func(e *conntrack.Entry) bool {
		if refreshes {
			refresh.See(e)
		}
		see(e)
		return false
	}); err != nil {
		return err
	}
	if refreshes {
		c.refreshed = now
	}
	c.nextRefresh = c.refreshed + every
	if err := errors.Join(refreshErr, refresh.Finish()); err != nil {
		c.env.Log.Warn("idle connections may expire early", "error", err)
		c.nextRefresh = now + countEvery
	}
	return nil
}

func (c *Census) refreshAtExit() {
	if err := c.walk(c.refreshed, true, func(*conntrack.Entry) {}); err != nil {
		c.env.Log.Warn("idle connections may expire early", "error", err)
	}
}
