package holders

import (
	"context"
	"net/netip"
	"time"

	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/host/holderapi"
	"github.com/sallyport/sallyport/internal/reconcile"
)

// firstRetry is the first pause before a failed request is repeated. It is short, because connections hang meanwhile.
const firstRetry = 100 * time.Millisecond

// MissingAtHolder asks the VIP's holder which of this node's connections are missing from its conntrack table, and returns their
// tuples. It retries a failed request until compareTimeout has passed or ctx ends, and then returns none. The caller, package
// sweep, decides whether to reset or to recover each missing connection.
func (r *Reporter) MissingAtHolder(ctx context.Context, vip netip.Addr, open []conntrack.Entry) (lacking []conntrack.Tuple) {
	retryCtx, cancel := context.WithTimeout(ctx, compareTimeout)
	defer cancel()
	holder := r.clientWithTicket(vip) // the ticket proves to the holder that the caller is a node, and not a pod
	defer holder.Close()
	asked := make([]holderapi.Connection, len(open))
	for i := range open {
		asked[i] = connectionOf(&open[i])
	}
	missing, err := holder.Lacking(retryCtx, asked)
	for pause := firstRetry; err != nil && reconcile.Pause(retryCtx, pause); pause = min(2*pause, roundInterval) {
		missing, err = holder.Lacking(retryCtx, asked)
	}
	if err != nil && ctx.Err() == nil {
		r.Log.Warn("connections of a deleted route may hang, because the holder does not tell whether it has them",
			"vip", vip, "error", err)
	}
	isMissing := setOf(missing)
	for i := range open {
		if isMissing[asked[i]] {
			lacking = append(lacking, open[i].Original)
		}
	}
	return lacking
}

// endedTimeout is how long a holder remembers the connections that it has ended.
const endedTimeout = time.Minute

// EndedAtHolder returns this node's entries of the open connections that the VIP's holder has ended, because their address in
// the VIP's block has passed to another tenant. It retries a failed request until endedTimeout has passed.
func (r *Reporter) EndedAtHolder(ctx context.Context, vip netip.Addr) (open []conntrack.Entry) {
	if _, hasBlock := r.Plan().Blocks[vip]; !hasBlock {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, endedTimeout)
	defer cancel()
	holder := r.clientWithTicket(vip)
	defer holder.Close()
	ended, err := holder.Ended(ctx)
	for pause := firstRetry; err != nil && reconcile.Pause(ctx, pause); pause = min(2*pause, roundInterval) {
		ended, err = holder.Ended(ctx)
	}
	if err == nil {
		_, open, err = lookUpLocally(ended, (*conntrack.Entry).Open)
	}
	if err != nil {
		r.Log.Debug("cannot learn which connections the holder has ended", "vip", vip, "error", err)
	}
	return open
}
