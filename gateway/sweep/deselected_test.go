package sweep

import (
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sallyport/sallyport/cluster"
)

func TestOnlyALivePodsGraceCausesAnApply(t *testing.T) {
	for _, deleted := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			addr := netip.MustParseAddr("10.244.1.10")
			owners := cluster.OwnersOf([]cluster.Pod{{Namespace: "shop", Name: "web", UID: "1", Addrs: []netip.Addr{addr}}})
			routes := []cluster.PlannedRoute{{Name: "payments"}}
			applies := make(chan struct{}, 1)
			s := &Sweeper{reapply: func() { applies <- struct{}{} }, change: Change{
				Owners: owners, Former: cluster.Owners{}, Deselected: cluster.Deselections{}, Now: time.Now(),
				Before: cluster.Plan{Routes: routes, Pods: []cluster.PlannedPod{{Addr: addr, Routes: []int{0}}}},
				After:  cluster.Plan{Routes: routes},
			}}
			if deleted {
				s.change.Former = owners
				s.change.Owners = cluster.Owners{}
			}
			s.followDeselections()
			time.Sleep(2 * deselectionGrace)
			if applied := len(applies) > 0; applied == deleted {
				t.Errorf("the pod is deleted: %t; the end of its grace causes an apply: %t", deleted, applied)
			}
		})
	}
}
