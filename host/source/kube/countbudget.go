package kube

import "time"

const (
	// countEventsPerSecond limits the watch events that are caused by writing pod counts to the status of EgressRoutes. Each
	// write causes one event for every node's agent.
	countEventsPerSecond = 1000
	// countsPerSecond limits those writes in a small cluster, and is also the size of a burst.
	countsPerSecond = 10
)

// countBudget is a token bucket for the writes of an EgressRoute's status that change only its number of pods. fullAt is when
// the bucket will be full again, so the zero value is full.
type countBudget struct{ fullAt time.Time }

// take reports whether a write is allowed now, and deducts its cost, which grows with the number of nodes.
func (b *countBudget) take(now time.Time, nodes int) bool {
	cost := max(time.Second/countsPerSecond, time.Duration(nodes)*time.Second/countEventsPerSecond)
	debt := max(0, b.fullAt.Sub(now)) + cost
	if debt > countsPerSecond*cost {
		return false
	}
	b.fullAt = now.Add(debt)
	return true
}
