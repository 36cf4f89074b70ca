package agent

import (
	"context"
	"time"

	"github.com/sallyport/sallyport/host/reconcile"
	"github.com/sallyport/sallyport/steer"
	"github.com/sallyport/sallyport/vip/segment"
)

// nodeWatch is a source that may follow only some of the cluster's Nodes.
type nodeWatch interface {
	AlwaysWatchesAllNodes() bool
	HeardStranger()
}

// watchSenders tells such a source of packets from nodes that it may lack. It polls, because the kernel announces no change
// of a counter.
func (a *Agent) watchSenders(ctx context.Context) {
	if a.nodeWatch == nil || a.nodeWatch.AlwaysWatchesAllNodes() {
		return
	}
	before := map[string]uint64{}
	note := func(counter string, packets uint64) {
		if was, known := before[counter]; known && packets > was {
			a.nodeWatch.HeardStranger()
		}
		before[counter] = packets
	}
	reconcile.Every(ctx, 2*time.Second, func(ctx context.Context) {
		if dropped, err := a.filter.Counters(ctx); err == nil { // Status reports the error
			note(steer.Stranger, dropped[steer.Stranger].Packets)
		}
		if s := a.segment.segment; s != nil {
			if refused, err := s.Refused(); err == nil {
				note(segment.Refused, refused.Packets)
			}
		}
	})
}
