package host

import "github.com/prometheus/client_golang/prometheus"

// Retry says how soon a route's connection retransmits a packet that was lost while a VIP moved.
type Retry struct {
	AfterSeconds float64 `json:"afterSeconds"`
	Connections  uint64  `json:"connections"` // opened with this setting
}

var (
	descSYNRetry     = desc("syn_retry_seconds", "After how long a connection of a route sends its SYN again, while this agent sees to it; 0: the kernel's second.")
	descRetriedSYNs  = desc("syn_retry_connections_total", "Connections of routes that were begun under it.")
	descRequestRetry = desc("request_retry_seconds", "After how long at the least a connection of a route sends a request again, while this agent sees to it; 0: the kernel's 0.2 seconds.")
	descRequests     = desc("request_retry_connections_total", "Connections of routes that were begun under it.")
)

func describeRetries(ch chan<- *prometheus.Desc) {
	ch <- descSYNRetry
	ch <- descRetriedSYNs
	ch <- descRequestRetry
	ch <- descRequests
}

func collectRetries(s *Status, gauge func(*prometheus.Desc, float64, ...string), total func(*prometheus.Desc, uint64, ...string)) {
	for _, r := range []struct {
		*Retry
		seconds, connections *prometheus.Desc
	}{{s.SYNRetry, descSYNRetry, descRetriedSYNs}, {s.RequestRetry, descRequestRetry, descRequests}} {
		if r.Retry == nil {
			r.Retry = new(Retry)
		}
		gauge(r.seconds, r.AfterSeconds)
		total(r.connections, r.Connections)
	}
}
