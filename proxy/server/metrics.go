package server

import (
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/sallyport/sallyport/proxy"
)

// metrics are the proxy's Prometheus metrics. A tunnel here is a client's connection joined to a partner's, not the VXLAN
// tunnel.
type metrics struct {
	open, limit    prometheus.GaugeFunc
	tunnels        prometheus.Counter
	sent, received prometheus.CounterFunc
	refused        *prometheus.CounterVec
}

func newMetrics(s *Server) *metrics {
	m := &metrics{
		open: prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "sallyport_proxy_tunnels", Help: "Tunnels that are open or being opened.",
		}, func() float64 { return float64(s.open.Load()) }),
		limit: prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "sallyport_proxy_tunnels_limit", Help: "Maximum number of open tunnels (--tunnels).",
		}, func() float64 { return float64(s.cfg.MaxTunnels) }),
		tunnels: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "sallyport_proxy_tunnels_total", Help: "Tunnels that were opened.",
		}),
		sent: bytesCounter("sent", &s.sent), received: bytesCounter("received", &s.received),
		refused: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "sallyport_proxy_refused_total", Help: "Clients that were refused, by reason.",
		}, []string{"reason"}),
	}
	// Create each series at zero. If a series first appeared with the value 1, Prometheus's increase() would miss that refusal.
	for _, reason := range proxy.Reasons {
		m.refused.WithLabelValues(string(reason))
	}
	return m
}

func bytesCounter(direction string, bytes *atomic.Int64) prometheus.CounterFunc {
	return prometheus.NewCounterFunc(prometheus.CounterOpts{
		Name: "sallyport_proxy_bytes_total", Help: "Bytes forwarded to partners (sent) and from partners (received).",
		ConstLabels: prometheus.Labels{"direction": direction},
	}, func() float64 { return float64(bytes.Load()) })
}

// Describe implements prometheus.Collector.
func (s *Server) Describe(ch chan<- *prometheus.Desc) {
	s.each(func(c prometheus.Collector) { c.Describe(ch) })
}

// Collect implements prometheus.Collector.
func (s *Server) Collect(ch chan<- prometheus.Metric) {
	s.each(func(c prometheus.Collector) { c.Collect(ch) })
}

func (s *Server) each(do func(prometheus.Collector)) {
	m := s.metrics
	for _, c := range []prometheus.Collector{m.open, m.limit, m.tunnels, m.sent, m.received, m.refused} {
		do(c)
	}
}
