package holders

import (
	"context"
	"math/rand/v2"
	"net/netip"

	"github.com/sallyport/sallyport/flows/conntrack"
	"github.com/sallyport/sallyport/host/reconcile"
)

// fullListing is the length at which a holder cuts its listing off (mostListed in gateway/agents).
const fullListing = 250_000

// Lacking returns those of this node's open TCP connections that the VIP's holder does not list. It returns none if it
// gets no complete listing.
func (r *Reporter) Lacking(ctx context.Context, vip netip.Addr, open []conntrack.Entry) (lacking []conntrack.Tuple) {
	ctx, cancel := context.WithTimeout(ctx, compareWithin)
	defer cancel()
	holder := r.Client(vip)
	defer holder.Close()
	theirs, err := holder.Connections(ctx)
	for err != nil && reconcile.Pause(ctx, rand.N(roundsApart)) { // all nodes have seen the edit at once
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
