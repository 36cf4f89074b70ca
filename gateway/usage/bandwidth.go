package usage

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/internal/boottime"
	"github.com/sallyport/sallyport/internal/netfilter"
	"github.com/sallyport/sallyport/snat"
)

// dropsAveragedOver is the least time over which drops are averaged.
const dropsAveragedOver = 4 * time.Second

// bandwidthDrops finds the routes whose packets are dropped because they exceed the route's bandwidth limit. TCP needs some
// drops to find the rate, so drops are usually only a note. They are a problem if the dropped traffic alone exceeds the limit.
type bandwidthDrops struct {
	mu              sync.Mutex
	at              time.Duration // when counts were read
	counts          map[string]netfilter.Counts
	problems, notes []cluster.Problem
}

// review reads the counters if that is due, and returns the latest findings.
func (e *bandwidthDrops) review(now time.Duration, routes []cluster.PlannedRoute, read func() map[string]netfilter.Counts) (problems, notes []cluster.Problem) {
	if !slices.ContainsFunc(routes, cluster.PlannedRoute.HasBandwidth) {
		return nil, nil
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if now-e.at < dropsAveragedOver {
		return e.problems, e.notes
	}
	counts := read()
	for _, route := range routes {
		name := snat.ExcessCounter(route.ID)
		before, known := e.counts[name]
		if !known || !route.HasBandwidth() || counts[name].Bytes <= before.Bytes {
			continue
		}
		megabits := float64(counts[name].Bytes-before.Bytes) * 8 / 1e6 / (now - e.at).Seconds()
		object := cluster.KindRoute.Named(route.Name)
		message := fmt.Sprintf(
			"%.2f Mbit/s above the limit of %d Mbit/s are dropped, which affects all of the route's pods: give the busiest pod its own route, or raise the limit",
			megabits, route.Limits.Megabits)
		if megabits > float64(route.Limits.Megabits) {
			problems = append(problems, cluster.FarOverBandwidth.OnField(object, "spec.limits.bandwidth", message))
		} else {
			notes = append(notes, cluster.OverBandwidth.OnField(object, "spec.limits.bandwidth", message))
		}
	}
	e.at, e.counts = now, counts
	e.problems, e.notes = problems, notes
	return problems, notes
}

func (c *Census) checkBandwidthDrops() (problems, notes []cluster.Problem) {
	return c.bandwidth.review(boottime.Now(), c.env.Plan().Routes, func() map[string]netfilter.Counts {
		counts, _ := c.cfg.Counters(context.Background()) // Status reports the error
		return counts
	})
}

// bandwidthProblems returns a problem for each route whose dropped traffic exceeds its bandwidth limit. It must be listed in
// part.Part.HealthChecks, which the gateway calls every few seconds. review averages the drops since it last read the counters.
// Without those calls, the average would span the whole time since the last request for the status.
func (c *Census) bandwidthProblems() []cluster.Problem {
	problems, _ := c.checkBandwidthDrops()
	return problems
}
