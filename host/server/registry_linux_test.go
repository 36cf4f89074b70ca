package server

import (
	"runtime/metrics"
	"testing"

	"github.com/sallyport/sallyport/e2e/hosttest"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/priority"
)

// policyReader notes the scheduling policy of the thread that collects it.
type policyReader struct {
	prometheus.Collector
	policy *uint32
}

func (p policyReader) Collect(chan<- prometheus.Metric) {
	if attr, err := unix.SchedGetAttr(0, 0); err == nil {
		*p.policy = attr.Policy
	}
}

func TestTheRuntimesMetricsAreNotReadInRealTime(t *testing.T) {
	if !hosttest.InChild(t) {
		return
	}
	if said, raised := priority.Raise(priority.RealTime); !raised || !priority.InRealTime() {
		t.Skip(said)
	}
	policy := uint32(unix.SCHED_RR)
	nonRealTimeCollector{policyReader{policy: &policy}}.Collect(nil)
	if policy != unix.SCHED_NORMAL {
		t.Errorf("the collector runs with scheduling policy %d", policy)
	}
}

func TestAScrapeDoesNotStopTheWorld(t *testing.T) {
	if !hosttest.InChild(t) {
		return
	}
	stops := func() (n uint64) {
		sample := []metrics.Sample{{Name: "/sched/pauses/total/other:seconds"}}
		metrics.Read(sample)
		for _, count := range sample[0].Value.Float64Histogram().Counts {
			n += count
		}
		return n
	}
	registry := NewRegistry()
	before := stops()
	families, err := registry.Gather()
	if n := stops() - before; err != nil || n > 0 {
		t.Errorf("a scrape stops the world %d times: %v", n, err)
	}
	has := map[string]bool{}
	for _, f := range families {
		has[f.GetName()] = true
	}
	for _, name := range []string{"process_resident_memory_bytes", "process_open_fds", "go_goroutines", "go_memstats_heap_inuse_bytes"} {
		if !has[name] {
			t.Errorf("a scrape lacks %s", name)
		}
	}
}
