package server

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/sallyport/sallyport/host/status"
)

var (
	descFastPath    = desc("fast_path", "1 if the fast path is active on this node, so that established connections bypass netfilter.")
	descFastFlows   = desc("fast_path_flows", "Connections currently on the fast path on this node.")
	descFastPackets = desc("fast_path_packets_total", "Packets forwarded by the fast path on this node, from or to pods.",
		"direction")
	descFastBytes = desc("fast_path_bytes_total", "Bytes forwarded by the fast path on this node, from or to pods.", "direction")
)

// collectFastPath emits the Prometheus metrics of the BPF fast path. They read zero while it is off (f is nil).
func collectFastPath(f *status.FastPath, gauge func(*prometheus.Desc, float64, ...string), total func(*prometheus.Desc, uint64, ...string)) {
	if f == nil {
		f = new(status.FastPath)
	}
	on := 0.0
	if f.On {
		on = 1
	}
	gauge(descFastPath, on)
	gauge(descFastFlows, float64(f.Flows))
	total(descFastPackets, f.PacketsOut, "out")
	total(descFastPackets, f.PacketsIn, "in")
	total(descFastBytes, f.BytesOut, "out")
	total(descFastBytes, f.BytesIn, "in")
}
