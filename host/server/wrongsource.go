package server

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/sallyport/sallyport/host/status"
)

var (
	// The labels have the prefix source_, because Prometheus sets the labels namespace and pod to those of the agent's own pod.
	descWrongSource = desc("wrong_source", "1 for each pod that has the problem WrongSource, with one of its connections that bypassed the VIP.",
		"source_namespace", "source_pod", "route", "destination", "source")
	descWrongSources = desc("wrong_source_connections_total", "Connections of selected pods that this agent found to have bypassed the VIP.")
)

// collectWrongSources emits an agent's Prometheus metrics on leaks: connections of selected pods that should have had the VIP
// as their source address, but left with another.
func collectWrongSources(s *status.Status, gauge func(*prometheus.Desc, float64, ...string), total func(*prometheus.Desc, uint64, ...string)) {
	total(descWrongSources, s.WrongSourceConnections)
	for _, w := range s.WrongSources {
		gauge(descWrongSource, 1, w.Namespace, w.Name, w.Route, w.Destination.String(), w.Source.String())
	}
}
