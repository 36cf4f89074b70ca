package server

import (
	"cmp"
	"math"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/sallyport/sallyport/host/status"
)

var (
	descConnections = desc("connections", "SNATed conntrack entries on this gateway, counted every 15 seconds or less often.", "vip")
	descPortsUsed   = desc("snat_ports_used",
		"SNAT source ports of the VIP in use towards the destination, in the fullest port range. The holder reports its busiest destinations only.", "vip", "destination")
	descPortsTimeWait = desc("snat_ports_time_wait",
		"The part of sallyport_snat_ports_used that closed TCP connections hold in TIME_WAIT.", "vip", "destination")
	descPortsUsable = desc("snat_ports_usable", "SNAT source ports available per destination in this port range of the VIP.",
		"vip", "destination")
	descPortsLeft = desc("snat_ports_exhausted_in_seconds",
		"Estimated time until the SNAT source ports are exhausted, from the growth in the last ten minutes. Infinite without growth.",
		"vip", "destination")
)

// collectPorts emits one VIP's connection count and, on the holder only, its port use. A standby has the connections
// too, but lacks the very short ones.
func collectPorts(v status.VIP, gauge func(*prometheus.Desc, float64, ...string)) {
	vip := v.Addr.String()
	gauge(descConnections, float64(v.Connections), vip)
	if !v.Held {
		return
	}
	for _, u := range v.Ports {
		vip := cmp.Or(u.Source, v.Addr).String() // Source is set for a further egress IP that moves with the VIP
		left := math.Inf(1)
		if u.ExhaustedInSeconds != nil {
			left = *u.ExhaustedInSeconds
		}
		gauge(descPortsUsed, float64(u.Used), vip, u.Destination)
		gauge(descPortsTimeWait, float64(u.TimeWait), vip, u.Destination)
		gauge(descPortsUsable, float64(u.Usable), vip, u.Destination)
		gauge(descPortsLeft, left, vip, u.Destination)
	}
}
