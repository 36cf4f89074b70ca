package server

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
)

// NewRegistry returns a registry with the given metrics, and the usual process_* and go_* series.
func NewRegistry(own ...prometheus.Collector) *prometheus.Registry {
	registry := prometheus.NewRegistry()
	registry.MustRegister(own...)
	process := collectors.NewProcessCollector(collectors.ProcessCollectorOpts{})
	registry.MustRegister(nonRealTimeCollector{collectors.NewGoCollector()}, nonRealTimeCollector{process})
	return registry
}

// nonRealTimeCollector is a collector that never runs with real-time priority. The runtime reads its heap statistics by
// spinning until no other thread allocates. A real-time thread that spins could keep the allocating thread from the CPU, and so
// would go on spinning. The gateway's leader election would stall meanwhile.
type nonRealTimeCollector struct{ prometheus.Collector }

// Collect implements prometheus.Collector.
func (y nonRealTimeCollector) Collect(to chan<- prometheus.Metric) {
	notRealTime(func() { y.Collector.Collect(to) })
}
