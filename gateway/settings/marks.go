package settings

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/gateway/part"
	"github.com/sallyport/sallyport/host"
	"github.com/sallyport/sallyport/host/priority"
	"github.com/sallyport/sallyport/host/reconcile"
	"github.com/sallyport/sallyport/inspect/doctor"
	"github.com/sallyport/sallyport/netfilter"
	"github.com/sallyport/sallyport/snat"
)

const (
	countUnmarkedEvery = 5 * time.Second
	// unmarkedLasts keeps the VIP from returning at once, because only a holder can see the fault.
	unmarkedLasts = 5 * time.Minute
)

// LostMarks returns the part that reports the connections that were dropped because the host had overwritten their ct mark.
func LostMarks(env part.Env, counters func(context.Context) (map[string]netfilter.Counts, error)) part.Part {
	var lastDrop atomic.Pointer[time.Time]
	var before *netfilter.Counts // the first reading may have the drops of an earlier process
	count := func(ctx context.Context) {
		if before != nil && len(env.Held()) == 0 {
			return
		}
		counts, err := counters(ctx)
		if err != nil {
			return // the status reports it
		}
		dropped := counts[snat.RefusedUnmarked]
		if now := time.Now(); before != nil && dropped.Packets > before.Packets {
			lastDrop.Store(&now)
			env.Reassess()
		}
		before = &dropped
	}
	problems := func() []cluster.Problem {
		if at := lastDrop.Load(); at == nil || time.Since(*at) > unmarkedLasts {
			return nil
		}
		return []cluster.Problem{{
			Object: doctor.HostFirewall, Field: "CONNMARK", Reason: cluster.Misconfigured, Effect: cluster.Drop, Harm: cluster.Firewall.OfAll(),
			Message: fmt.Sprintf("a rule has overwritten the ct mark or the fwmark of pods' connections, so the gateway has dropped them (%s): "+
				"give each MARK and CONNMARK rule a mask without the bits %#x", snat.RefusedUnmarked, snat.RouteMask|env.SNAT.Tunnel.Marks.Mask),
		}}
	}
	watch := func(ctx context.Context) { reconcile.Every(ctx, countUnmarkedEvery, count) }
	return part.Part{Tasks: []host.Task{{Name: "lost marks", Priority: priority.Ordinary, Run: host.Infallible(watch)}}, Watched: []host.ProblemSource{problems}}
}
