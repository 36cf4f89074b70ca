package kube

import (
	"fmt"
	"testing"
	"time"

	"github.com/sallyport/sallyport/api/v1alpha1"
)

func TestAReportedRouteHasTheVIPsOfItsSpec(t *testing.T) {
	for want, spec := range map[string]v1alpha1.EgressRouteSpec{
		"[192.0.2.10]":                {VIP: "192.0.2.10"},
		"[192.0.2.10 2001:db8:2::10]": {VIPs: []v1alpha1.VIP{"2001:DB8:2:0::10", "192.0.2.10"}},
		"[]":                          {VIP: "partner"},
	} {
		if got := fmt.Sprint(toReport(&v1alpha1.EgressRoute{Spec: spec}).VIPs); got != want {
			t.Errorf("%+v has %s, want %s", spec, got, want)
		}
	}
}

func TestALargerClusterGetsFewerWritesOfPodCounts(t *testing.T) {
	for nodes, want := range map[int]int{3: 610, 500: 130, 5000: 22} {
		var budget countBudget
		writes := 0
		for second := range int64(61) {
			for budget.take(time.Unix(second, 0), nodes) {
				writes++
			}
		}
		if writes != want {
			t.Errorf("%d nodes: %d writes in the first minute, want %d", nodes, writes, want)
		}
	}
}
