package server

import (
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/sallyport/sallyport/host/status"
)

func TestOverrunsAreReportedOnceAlsoIfTheFirstVIPIsNotReplicated(t *testing.T) {
	replicated := status.VIP{Replication: &status.Replication{Overruns: 3}}
	var got []uint64
	collectReplication([]status.VIP{{}, replicated, replicated}, nil, func(d *prometheus.Desc, n uint64, _ ...string) {
		if d == descOverruns {
			got = append(got, n)
		}
	})
	if len(got) != 1 || got[0] != 3 {
		t.Errorf("overruns are reported as %v, want 3 once", got)
	}
}
