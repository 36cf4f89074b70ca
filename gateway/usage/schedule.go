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

// The Census counts a gateway's connections by dumping conntrack, which is expensive for a large table. While the gateway is
// quiet, meaning that few connections begin, it therefore counts less often. This file has that schedule, and the dump.
//
// It is the gateway's only periodic dump, so it also extends the timeouts of idle entries (see conntrack.Refresh).

const (
	// On a quiet gateway, the next count may wait for quietCPUFactor times the CPU time of the last, and at most for
	// maxCountDelay. After a count that took 80 ms, that is 24 s.
	quietCPUFactor = 300
	maxCountDelay  = time.Minute
	// A gateway is no longer quiet once maxQuietConnections have begun since the last count. That is an eighth of the SNAT source
	// ports above the NodePorts.
	maxQuietConnections = 4096
)

// countDelay returns how long the next count may be put off. v is the result of the last count, and cost its CPU time.
// newConnections is an upper bound of the connections that have begun since. The delay is 0 in these cases:
//
//   - The gateway rejects the new connections of a namespace or pod (v.restrictions).
//   - It rate-limits them, and a connection has begun. A rate limit affects nobody while none does.
//   - A namespace may have reached its fair share of connections (v.shareRoom), or a pod its limit (v.limitRoom).
//   - The gateway is no longer quiet.
func (v countResult) countDelay(cost time.Duration, newConnections int) time.Duration {
	room := min(v.shareRoom, v.limitRoom, maxQuietConnections)
	if len(v.restrictions) > 0 {
		room = 0
	}
	if v.rejects() || (newConnections > 0 && newConnections >= room) {
		return 0
	}
	return min(quietCPUFactor*cost, maxCountDelay)
}

// rejects reports whether a restriction rejects all new connections, as one with PerSecond 0 does.
func (v countResult) rejects() bool {
	return slices.ContainsFunc(v.restrictions, func(r snat.Restriction) bool { return r.PerSecond == 0 })
}

// routePackets returns the sum of the routes' nftables packet counters. They count each packet that passes conntrack, so their
// growth is an upper bound of the new connections.
func (c *Census) routePackets(ctx context.Context) (sum uint64, known bool) {
	counts, err := c.cfg.Counters(ctx) // the status reports a failure
	plan, _ := c.env.Planned()
	for i := range plan.Routes {
		sum += counts[snat.RouteCounter(plan.Routes[i].ID)].Packets
	}
	return sum, err == nil
}

// packetsFromNow returns a function that reports how much routePackets has grown since this call, up to maxQuietConnections. It
// also reports that maximum if the counters cannot be read.
func (c *Census) packetsFromNow(ctx context.Context) func() int {
	before, knownBefore := c.routePackets(ctx)
	return func() int {
		if now, known := c.routePackets(ctx); known && knownBefore {
			return int(min(now-before, maxQuietConnections)) // if reset counters make now < before, this wraps to the maximum
		}
		return maxQuietConnections
	}
}

// gotVIPSince reports whether this gateway holds a VIP that it got after t, in CLOCK_BOOTTIME.
func (c *Census) gotVIPSince(t time.Duration) bool {
	return slices.ContainsFunc(c.env.States(), func(s election.Status) bool { return s.Role == election.Holder && s.Since > t })
}

// dumpAndRefresh dumps the conntrack entries of the gateway's zone and passes each to visit. It also refreshes their timeouts if
// half of the refresh interval has passed, or if the gateway is exiting. Refreshing that early postpones c.nextRefresh, which
// would force a dump of its own. The result says whether they are refreshed now.
func (c *Census) dumpAndRefresh(now time.Duration, exiting bool, visit func(*conntrack.Entry)) (bool, error) {
	timeouts, refreshErr := conntrack.ReadTimeouts()
	refresh := conntrack.Refresh{Timeouts: timeouts, Zone: c.env.SNAT.Zone, Mask: c.env.SNAT.Tunnel.Marks.Mask, BeforeExit: exiting}
	// Each VIP has one policy route, whose mark is also the ct mark of the VIP's connections.
	for _, w := range c.env.PolicyRoutes {
		refresh.Marks = append(refresh.Marks, w.Mark)
	}
	every := timeouts.RefreshEvery()
	// c.refreshed is the time of the last refresh. c.nextRefresh is 0 only before the first dump, which refreshes too.
	isRefreshDue := exiting || now-c.refreshed >= every/2 || c.nextRefresh == 0
	refreshes := refreshErr == nil && isRefreshDue
	if _, err := (conntrack.Filter{Zone: c.env.SNAT.Zone}).Dump(func(e *conntrack.Entry) bool {
		if refreshes {
			refresh.See(e) // queues a new timeout if the entry needs one; Finish writes the rest
		}
		visit(e)
		return false // Dump need not collect the entry
	}); err != nil {
		return false, err
	}
	if refreshes {
		c.refreshed = now
	}
	c.nextRefresh = c.refreshed + every
	if err := errors.Join(refreshErr, refresh.Finish()); err != nil {
		c.env.Log.Warn("idle connections may expire early", "error", err)
		c.nextRefresh = now + countEvery // try again at the next regular count
		return false, nil
	}
	return refreshes, nil
}

// refreshAtExit refreshes the timeouts once more, because the next process may start only after short ones have expired.
func (c *Census) refreshAtExit() {
	if _, err := c.dumpAndRefresh(c.refreshed, true, func(*conntrack.Entry) {}); err != nil {
		c.env.Log.Warn("idle connections may expire early", "error", err)
	}
}
