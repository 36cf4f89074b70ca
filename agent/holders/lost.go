package holders

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/flows/conntrack"
	"github.com/sallyport/sallyport/host/reconcile"
	"github.com/sallyport/sallyport/names/endpoint"
)

// A node that loses power closes no connections. If its pods return with the same addresses, the holders would count
// those connections for days. A connection is lost if a holder has it and this node's conntrack does not.

// reportLostWithin is how long after its start an agent tries to reach the holders.
const reportLostWithin = 10 * time.Minute

// ReportLost has each holder forget the lost connections, once.
func (r *Reporter) ReportLost(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, reportLostWithin)
	defer cancel()
	reported := map[netip.Addr]bool{}
	reconcile.Every(ctx, endpoint.HelloEvery, func(ctx context.Context) {
		plan := r.Plan()
		for _, vip := range cluster.SortedAddrs(usedVIPs(plan)) {
			if reported[vip] {
				continue
			}
			welcome, err := r.greet(ctx, vip, r.hello(plan))
			if err == nil {
				err = r.reportLostTo(ctx, vip)
			}
			if err != nil {
				r.Log.Debug("cannot compare this node's connections with the holder's", "vip", vip, "error", err)
				continue
			}
			for _, held := range welcome.Held {
				reported[held] = true
			}
		}
	})
}

// reportLostTo reads the holder's connections before the node's, so one that opens meanwhile cannot seem lost.
func (r *Reporter) reportLostTo(ctx context.Context, vip netip.Addr) error {
	holder := r.Client(vip)
	defer holder.Close()
	theirs, err := holder.Connections(ctx)
	if err != nil || len(theirs) == 0 {
		return err
	}
	lost, err := untracked(theirs)
	if err != nil || len(lost) == 0 {
		return err
	}
	r.Log.Info("telling the holder of connections that this node has lost", "vip", vip, "connections", len(lost))
	return holder.Forget(ctx, lost)
}

// untracked returns those of the connections that the node's conntrack lacks.
func untracked(connections []endpoint.Connection) ([]endpoint.Connection, error) {
	lacking := make(map[endpoint.Connection]bool, len(connections))
	for _, c := range connections {
		lacking[c] = true
	}
	_, err := conntrack.Dump(conntrack.Mark{}, func(e *conntrack.Entry) bool {
		// The reply tuple has the addresses after the node's NAT. In the entry of a gateway on this node, it has the VIP.
		if r := e.Reply; r.Protocol == unix.IPPROTO_TCP {
			delete(lacking, endpoint.Connection{Pod: netip.AddrPortFrom(r.Dst, r.DstPort), Partner: netip.AddrPortFrom(r.Src, r.SrcPort)})
		}
		return false
	})
	return slices.Collect(maps.Keys(lacking)), err
}
