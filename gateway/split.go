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

// splitter maintains the tc filters that split GRO-merged tunnel packets, which Linux cannot forward (see package grosplit). A
// gateway forwards tunnel packets when it relays a VIP's traffic to the holder. It does that during a handover, and all the time
// for a routed VIP, which BGP or a cloud may deliver to any gateway.
type splitter struct {
	grosplit.Filters
	loop *reconcile.Loop
}

func newSplitter(log *slog.Logger) *splitter {
	s := &splitter{}
	s.loop = reconcile.New("split", log, func(context.Context) error { return s.Apply() })
	s.loop.Debounce = 50 * time.Millisecond // bounds the cost if other software keeps removing the filters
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

// splitProblems reports missing filters only if a VIP is routed. Other VIPs are relayed only for the milliseconds of a handover.
func (r *Gateway) splitProblems() []cluster.Problem {
	err := r.splitter.loop.Err()
	if err == nil || !slices.ContainsFunc(r.cfg.VIPs, func(v vip.VIP) bool { return v.Routed }) {
		return nil
	}
	return []cluster.Problem{cluster.GRONotSplit.On(cluster.KindGateway.Named(r.cfg.NodeName),
		splitFailureEffect+": "+err.Error())}
}
