package sweep

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/sallyport/sallyport/agent/sweep/verdict"
	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/internal/reconcile"
)

const (
	// watchEvery is how often the holders are asked whether they still have the watched connections.
	watchEvery = 10 * time.Second
	// askAgainAfter is the pause before a holder is asked a second time. It gives a new holder the time to fetch the conntrack
	// entries that only another standby has.
	askAgainAfter = 3 * time.Second
)

// watched has the connections that began before their route was edited, and that the current plan would not allow as new ones.
// They work only while the holder keeps their conntrack entries, and hang if it loses them. The node must poll for that loss:
// nothing tells it, and the pod's own packets keep the node's entries alive.
type watched struct {
	tuples map[conntrack.Tuple]bool
	due    time.Time // of the next poll; zero if none is scheduled
}

func (w *watched) add(tuple conntrack.Tuple) {
	if w.tuples == nil {
		w.tuples = map[conntrack.Tuple]bool{}
	}
	w.tuples[tuple] = true
}

// pollHolders asks the holders about the watched connections if that is due, and forgets the connections that need it no longer.
func (s *Sweeper) pollHolders() error {
	c, w := &s.change, &s.watched
	if len(w.tuples) == 0 || time.Now().Before(w.due) {
		return nil
	}
	if !w.due.IsZero() { // the first call only schedules a poll
		var stillWatched watched
		byVIP := map[netip.Addr][]conntrack.Entry{}
		if err := conntrack.LookUp(slices.Collect(maps.Keys(w.tuples)), func(e *conntrack.Entry) {
			if verdict.DependsOnHolderEntry(c, e) {
				stillWatched.add(e.Original)
				vip := c.PolicyRoutes[c.MarkOf(e)].VIP
				byVIP[vip] = append(byVIP[vip], *e)
			}
		}); err != nil {
			return err
		}
		for vip, entries := range byVIP {
			go s.askTwice(vip, entries)
		}
		if *w = stillWatched; len(w.tuples) == 0 {
			return nil
		}
	}
	w.due = time.Now().Add(watchEvery)
	time.AfterFunc(watchEvery, s.cfg.Reapply) // an apply ends with a sweep, which calls pollHolders
	return nil
}

// askTwice asks the VIP's holder twice which of the connections it lacks. It stores those that are missing both times, and
// triggers an apply, in which handleMissingAtHolder decides about them.
func (s *Sweeper) askTwice(vip netip.Addr, entries []conntrack.Entry) {
	ctx, cancel := context.WithTimeout(context.Background(), watchEvery)
	defer cancel()
	var missingAtFirst watched
	for _, tuple := range s.cfg.MissingAtHolder(ctx, vip, entries) {
		missingAtFirst.add(tuple)
	}
	entries = slices.DeleteFunc(entries, func(e conntrack.Entry) bool { return !missingAtFirst.tuples[e.Original] })
	if len(entries) == 0 || !reconcile.Pause(ctx, askAgainAfter) {
		return
	}
	for _, tuple := range s.cfg.MissingAtHolder(ctx, vip, entries) {
		s.missingAtHolder.Store(tuple, true)
	}
	s.cfg.Reapply()
}
