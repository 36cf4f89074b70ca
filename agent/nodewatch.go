package agent

import (
	"context"
	"slices"
	"time"

	"github.com/sallyport/sallyport/agent/sweep"
	"github.com/sallyport/sallyport/datapath/steer"
	"github.com/sallyport/sallyport/internal/reconcile"
	"github.com/sallyport/sallyport/vip"
	"github.com/sallyport/sallyport/vip/segment"
)

// nodeWatch is a source of cluster state that may watch only some of the Nodes. The rules accept tunnel packets only from known
// Nodes, so the source must learn when it has missed a gateway's Node.
type nodeWatch interface {
	AlwaysWatchesAllNodes() bool
	// SawUnknownSender tells the source that packets have come from an address of no known Node.
	SawUnknownSender()
}

// watchSenders calls SawUnknownSender when the rules drop packets from a gateway whose Node the source may not be watching. It
// polls the drop counters, because the kernel sends no event for them.
func (a *Agent) watchSenders(ctx context.Context) {
	if a.nodeWatch == nil || a.nodeWatch.AlwaysWatchesAllNodes() {
		return
	}
	before := map[string]uint64{}
	grew := func(counter string, packets uint64) bool {
		was, known := before[counter]
		before[counter] = packets
		return known && packets > was
	}
	// Nodes reach cloud VIPs over the segment, a VXLAN network shared with the gateways, which also drops packets of unknown
	// senders. Its counter includes stray datagrams, so it matters only while a cloud VIP does not answer pings.
	unreachable := func(v vip.VIP) bool { return v.Cloud && !sweep.AnswersPings(ctx, v.Inside()) }
	reconcile.Every(ctx, 2*time.Second, func(ctx context.Context) {
		dropped, err := a.filter.Counters(ctx) // Status reports the error
		if err == nil && grew(steer.UnknownGateway, dropped[steer.UnknownGateway].Packets) {
			a.nodeWatch.SawUnknownSender()
		}
		if s := a.segment.segment; s != nil {
			if refused, err := s.Refused(); err == nil && grew(segment.Refused, refused.Packets) && slices.ContainsFunc(a.cfg.VIPs, unreachable) {
				a.nodeWatch.SawUnknownSender()
			}
		}
	})
}
