package sweep

import (
	"context"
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

// watched has the connections that depend on their conntrack entry at the holder. Such a connection began before its route was
// edited, and the current plan would not allow it as a new one. So it hangs if the holder loses the entry, as in a failover.
//
// The node must poll the holder for that loss. Nothing reports it, and the node's own entry does not expire, because the pod
// keeps sending.
type watched struct {
	conntrack.Watchlist
	due time.Time // of the next poll; zero if none is scheduled
}

// pollHolders asks the holders about the watched connections, if a poll is due. It also stops watching the connections that have
// ended, or no longer depend on the holder's entry.
func (s *Sweeper) pollHolders() error {
	c, w := &s.change, &s.watched // c has the current plan, and each VIP's ct mark
	if w.Len() == 0 || time.Now().Before(w.due) {
		return nil
	}
	if !w.due.IsZero() { // the first call only schedules a poll
		byVIP := map[netip.Addr][]conntrack.Entry{}
		if _, err := w.Visit(func(e *conntrack.Entry) bool { // the list has no limit, so it needs no dump
			depends := verdict.DependsOnHolderEntry(c, e)
			if depends {
				vip := c.PolicyRoutes[c.MarkOf(e)].VIP // the entry's ct mark identifies its VIP
				byVIP[vip] = append(byVIP[vip], *e)
			}
			return depends
		}); err != nil {
			return err
		}
		for vip, entries := range byVIP {
			go s.askTwice(vip, entries)
		}
		if w.Len() == 0 {
			w.due = time.Time{}
			return nil
		}
	}
	w.due = time.Now().Add(watchEvery)
	time.AfterFunc(watchEvery, s.cfg.Reapply) // Reapply writes the agent's rules again, which ends in a call of pollHolders
	return nil
}

// askTwice asks the VIP's holder twice which of the connections it lacks. It stores those that are missing both times, and
// calls Reapply. handleMissingAtHolder then decides what happens to each, such as a reset.
func (s *Sweeper) askTwice(vip netip.Addr, entries []conntrack.Entry) {
	ctx, cancel := context.WithTimeout(context.Background(), watchEvery)
	defer cancel()
	missingAtFirst := map[conntrack.Tuple]bool{}
	for _, tuple := range s.cfg.MissingAtHolder(ctx, vip, entries) {
		missingAtFirst[tuple] = true
	}
	entries = slices.DeleteFunc(entries, func(e conntrack.Entry) bool { return !missingAtFirst[e.Original] })
	if len(entries) == 0 || !reconcile.Pause(ctx, askAgainAfter) {
		return
	}
	for _, tuple := range s.cfg.MissingAtHolder(ctx, vip, entries) {
		s.missingAtHolder.Store(tuple, true)
	}
	s.cfg.Reapply()
}
