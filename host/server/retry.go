package server

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/sallyport/sallyport/host/status"
)

var (
	descSYNRetry     = desc("syn_retry_seconds", "SYN retransmission timeout that this agent sets on steered connections (--syn-retry). 0 means the kernel's default of 1 second.")
	descRetriedSYNs  = desc("syn_retry_connections_total", "Steered connections opened with the shorter wait before a SYN is repeated.")
	descRequestRetry = desc("request_retry_seconds", "Minimum retransmission timeout that this agent sets on steered connections (--request-retry). 0 means the kernel's default of 0.2 seconds.")
	descRequests     = desc("request_retry_connections_total", "Steered connections opened with the shorter minimum retransmission timeout.")
)

// collectRetries emits the Prometheus metrics of an agent's shortened TCP retransmission timeouts, by which connections
// recover sooner from a failover. They read zero while the feature is off.
func collectRetries(s *status.Status, gauge func(*prometheus.Desc, float64, ...string), total func(*prometheus.Desc, uint64, ...string)) {
	for _, r := range []struct {
		*status.Retry
		seconds, connections *prometheus.Desc
	}{{s.SYNRetry, descSYNRetry, descRetriedSYNs}, {s.RequestRetry, descRequestRetry, descRequests}} {
		if r.Retry == nil {
			r.Retry = new(status.Retry)
		}
		gauge(r.seconds, r.AfterSeconds)
		total(r.connections, r.Connections)
	}
}
