package offload

import (
	"testing"

	"github.com/sallyport/sallyport/cluster"
)

func TestAuditedLimitedAndDeletedRoutesStayInNetfilter(t *testing.T) {
	f := &Path{plan: cluster.Plan{Routes: []cluster.PlannedRoute{
		{ID: 1},
		{ID: 2, RouteOptions: cluster.RouteOptions{Audit: true}},
		{ID: 3, RouteOptions: cluster.RouteOptions{Limits: cluster.Limits{Megabits: 10}}},
	}}}
	for id, want := range map[uint16]bool{1: true, 2: false, 3: false, 4: false} {
		if got := f.routeMayOffload(id); got != want {
			t.Errorf("route %d may take the fast path: %v, want %v", id, got, want)
		}
	}
}
