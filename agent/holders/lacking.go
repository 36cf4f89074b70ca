package holders

import (
	"context"
	"math/rand/v2"
	"net/netip"
	"time"

	"github.com/sallyport/sallyport/flows/conntrack"
	"github.com/sallyport/sallyport/host/reconcile"
)

const (
	// fullListing is the length at which a holder cuts its listing off (mostListed in gateway/agents).
	fullListing = 250_000
	// firstRetry is short, because connections hang meanwhile.
	firstRetry = 100 * time.Millisecond
)

// Lacking returns those of this node's open TCP connections that the VIP's holder does not list. It returns none if it
// gets no complete listing.
func (r *Reporter) Lacking(ctx context.Context, vip netip.Addr, open []conntrack.Entry) (lacking []conntrack.Tuple) {
	ctx, cancel := context.WithTimeout(ctx, compareWithin)
	defer cancel()
	holder := r.clientWithTicket(vip)
	defer holder.Close()
	theirs, err := holder.Connections(ctx)
	// All nodes have seen the edit at once, and a holder lists for one at a time.
	for pause := firstRetry; err != nil && reconcile.Pause(ctx, rand.N(pause)); pause = min(2*pause, roundsApart) {
		theirs, err = holder.Connections(ctx)
	}
	if err != nil || len(theirs) >= fullListing {
		r.Log.Warn("connections of a deleted route may hang, because the holder has not listed them all", "vip", vip, "error", err)
		return nil
	}
	listed := setOf(theirs)
	for i := range open {
		if !listed[connectionOf(&open[i])] {
			lacking = append(lacking, open[i].Original)
		}
	}
	return lacking
}
