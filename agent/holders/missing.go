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
