package server

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/status"
)

var (
	// The label is source_namespace, because Prometheus sets the label namespace to that of the gateway's own pod.
	descNamespaceConnections = desc("namespace_connections",
		"Conntrack entries of the namespace's outbound connections through the VIP. Only the holder reports them.",
		"vip", "source_namespace")
	descOverShare = desc("namespace_over_share", "1 for each namespace whose new connections this gateway rejects, because it holds its whole fair share.", "source_namespace")
)

// collectUsage emits a gateway's Prometheus metrics on each namespace's use of the VIPs: its connections, and whether it has
// reached its fair share (--fair-shares).
func collectUsage(s *status.Status, gauge func(*prometheus.Desc, float64, ...string)) {
	for _, u := range s.OfHeldVIPs(s.Namespaces) {
		gauge(descNamespaceConnections, float64(u.Connections), u.VIP.String(), u.Namespace)
	}
	over := map[string]bool{}
	for _, p := range s.Problems {
		if p.Reason == cluster.OverShare && !over[p.Object.Name] {
			over[p.Object.Name] = true
			gauge(descOverShare, 1, p.Object.Name)
		}
	}
}
