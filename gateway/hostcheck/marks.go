package hostcheck

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/gateway/part"
	"github.com/sallyport/sallyport/host/doctor"
	"github.com/sallyport/sallyport/host/status"
	"github.com/sallyport/sallyport/host/task"
	"github.com/sallyport/sallyport/internal/netfilter"
	"github.com/sallyport/sallyport/internal/priority"
	"github.com/sallyport/sallyport/internal/reconcile"
	"github.com/sallyport/sallyport/snat"
)

const (
	countUnmarkedEvery = 5 * time.Second
	// unmarkedReportFor is how long the problem is reported after the last drop. The problem makes this gateway hand its VIPs
	// over, and then it sees no more drops. Without the delay it would look healthy, and could get the VIPs back at once.
	unmarkedReportFor = 5 * time.Minute
)

// dropTrend watches a drop counter. A bad firewall rule makes it grow steadily, because retransmissions are dropped too. A
// packet that was in flight during a change of the rules makes it grow only once.
type dropTrend struct {
	hasReading bool // the first reading is only a baseline: it may include drops from before this process
	packets    uint64
	grew       bool // the last reading was higher than the one before
}

// keepsGrowing takes in a reading, and reports whether the count has grown twice in a row.
func (d *dropTrend) keepsGrowing(packets uint64) bool {
	before := *d
	*d = dropTrend{hasReading: true, packets: packets, grew: before.hasReading && packets > before.packets}
	return before.grew && d.grew
}

// LostMarks returns the part (a feature) of the gateway that reports overwritten ct marks. The SNAT rules depend on that mark,
// so the gateway drops a connection whose mark another rule of the host has overwritten. counters reads the nftables counters.
func LostMarks(env part.Env, counters func(context.Context) (map[string]netfilter.Counts, error)) part.Part {
	var lastDrop atomic.Pointer[time.Time]
	var drops dropTrend
	count := func(ctx context.Context) {
		// Only a holder has traffic to drop, so a standby reads the counter just once, as the baseline.
		if drops.hasReading && len(env.Held()) == 0 {
			return
		}
		counts, err := counters(ctx)
		if err != nil {
			return // the status reports it
		}
		if now := time.Now(); drops.keepsGrowing(counts[snat.RefusedUnmarked].Packets) {
			lastDrop.Store(&now)
			env.Reassess() // run the health checks now
		}
	}
	problems := func() []cluster.Problem {
		if at := lastDrop.Load(); at == nil || time.Since(*at) > unmarkedReportFor {
			return nil
		}
		return []cluster.Problem{cluster.MarksOverwritten.OnField(doctor.HostFirewall, "CONNMARK", fmt.Sprintf(
			"a rule has overwritten the ct mark or the fwmark of pods' connections, so the gateway has dropped them (%s): "+
				"give each MARK and CONNMARK rule a mask without the bits %#x", snat.RefusedUnmarked,
			snat.RouteMask|env.SNAT.Tunnel.Marks.Mask))}
	}
	watch := func(ctx context.Context) { reconcile.Every(ctx, countUnmarkedEvery, count) }
	return part.Part{
		Tasks:        []task.Task{{Name: "lost marks", Priority: priority.Ordinary, Run: task.Infallible(watch)}},
		HealthChecks: []status.ProblemSource{problems},
	}
}
