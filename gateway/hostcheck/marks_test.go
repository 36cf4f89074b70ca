package hostcheck

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/e2e/netns"
	"github.com/sallyport/sallyport/election"
	"github.com/sallyport/sallyport/gateway/part"
	"github.com/sallyport/sallyport/internal/netfilter"
	"github.com/sallyport/sallyport/snat"
)

func TestOnlyLastingDropsAreBlamedOnARule(t *testing.T) {
	var drops dropTrend
	for i, reading := range []struct {
		packets uint64
		lasts   bool
	}{{7, false}, {8, false}, {8, false}, {9, false}, {12, true}, {13, true}, {13, false}} {
		if got := drops.keepsGrowing(reading.packets); got != reading.lasts {
			t.Errorf("reading %d: %t", i+1, got)
		}
	}
}

func TestNoRuleIsBlamedWhileTheNodesPodsLackTheirAgent(t *testing.T) {
	for podsNode, blames := range map[string]bool{"n1": false, "n2": true} {
		synctest.Test(t, func(t *testing.T) {
			netns.Test(t) // it has no rules of an agent
			view := cluster.Snapshot{Pods: []cluster.Pod{{Node: podsNode}}}
			env := part.Env{
				Node: "n1", Reassess: func() {},
				Planned: func() (cluster.Plan, cluster.Snapshot) { return cluster.Plan{}, view },
				States:  func() []election.Status { return []election.Status{{VIP: "192.0.2.10", Role: election.Holder}} },
			}
			var drops uint64
			check := LostMarks(env, func(context.Context) (map[string]netfilter.Counts, error) {
				drops++
				return map[string]netfilter.Counts{snat.RefusedUnmarked: {Packets: drops}}, nil
			})
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			_ = check.Tasks[0].Run(ctx)
			if problems := check.HealthChecks[0](); (len(problems) > 0) != blames {
				t.Errorf("with a pod on %s, the problems are %v", podsNode, problems)
			}
		})
	}
}
