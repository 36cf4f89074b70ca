package gateway

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/bpf/grosplit"
	"github.com/sallyport/sallyport/internal/reconcile"
	"github.com/sallyport/sallyport/vip"
	"github.com/sallyport/sallyport/vip/layer2"
)

// splitFailureEffect tells the user what missing tc filters cause.
const splitFailureEffect = "relayed uploads lose the packets that GRO has merged"

// splitter maintains the tc filters that split GRO-merged packets. The relays between gateways, for handovers and for routed
// VIPs, need them.
type splitter struct {
	grosplit.Filters
	loop *reconcile.Loop
}

func newSplitter(log *slog.Logger) *splitter {
	s := &splitter{}
	s.loop = reconcile.New("split", log, func(context.Context) error { return s.Apply() })
	s.loop.Debounce = 50 * time.Millisecond // bounds the cost of a fight with other software
	s.loop.MaxRetry = 5 * time.Minute
	s.loop.Failure = splitFailureEffect
	s.loop.FailureLevel = slog.LevelWarn
	return s
}

// maintainSplitFilters installs the filters, and checks them again when the host's network settings change, until the context
// ends.
func (r *Gateway) maintainSplitFilters(ctx context.Context) error {
	return r.splitter.loop.RunOn(ctx, r.host.Changes(ctx, layer2.Settings))
}

// splitProblems reports missing filters only with routed VIPs. The relay of other VIPs carries traffic for milliseconds.
func (r *Gateway) splitProblems() []cluster.Problem {
	err := r.splitter.loop.Err()
	if err == nil || !slices.ContainsFunc(r.cfg.VIPs, func(v vip.VIP) bool { return v.Routed }) {
		return nil
	}
	return []cluster.Problem{{Object: cluster.KindGateway.Named(r.cfg.NodeName), Reason: cluster.Misconfigured, Message: splitFailureEffect + ": " + err.Error()}}
}
