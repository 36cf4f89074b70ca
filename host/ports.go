package host

import (
	"math"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/sallyport/sallyport/inspect"
)

var (
	descConnections = desc("connections", "Translated connections in this kernel, counted every few seconds.", "vip")
	descPortsUsed   = desc("snat_ports_used", "Source ports of the VIP in use towards the destination, of the range that is fullest; of the fullest destinations, by the holder.", "vip", "destination")
	descPortsUsable = desc("snat_ports_usable", "Source ports that this range of the VIP has for each destination.", "vip", "destination")
	descPortsLeft   = desc("snat_ports_exhausted_in_seconds", "Time until none is free, at the growth of the last ten minutes; infinite without growth.", "vip", "destination")
)

func describePorts(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{descConnections, descPortsUsed, descPortsUsable, descPortsLeft} {
		ch <- d
	}
}

// collectPorts emits one VIP's connection count and, on the holder only, its port use. A standby has the connections
// too, but lacks the very short ones.
func collectPorts(v inspect.VIP, gauge func(*prometheus.Desc, float64, ...string)) {
	vip := v.Addr.String()
	gauge(descConnections, float64(v.Connections), vip)
	if !v.Held {
		return
	}
	for _, u := range v.Ports {
		left := math.Inf(1)
		if u.ExhaustedInSeconds != nil {
			left = *u.ExhaustedInSeconds
		}
		gauge(descPortsUsed, float64(u.Used), vip, u.Destination)
		gauge(descPortsUsable, float64(u.Usable), vip, u.Destination)
		gauge(descPortsLeft, left, vip, u.Destination)
	}
}
