package verdict

import (
	"net/netip"
	"testing"
	"time"

	"github.com/sallyport/sallyport/cluster"
)

func TestOnlyALivePodsGraceNeedsATimer(t *testing.T) {
	pod := netip.MustParseAddr("10.244.1.10")
	routes := []cluster.PlannedRoute{{Name: "payments"}}
	for _, deleted := range []bool{false, true} {
		var h History
		record := func(plan cluster.Plan) bool {
			h.RecordPlan(plan, time.Now())
			return h.RecordDeselections(plan)
		}
		record(cluster.Plan{Routes: routes, Pods: []cluster.PlannedPod{{Addr: pod, Routes: []int{0}}}})
		if deleted {
			h.ForgetPod(pod)
		}
		if begun := record(cluster.Plan{Routes: routes}); begun == deleted {
			t.Errorf("the pod is deleted: %t; its grace needs a timer: %t", deleted, begun)
		}
	}
}
