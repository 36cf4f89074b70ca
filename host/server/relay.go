package server

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/sallyport/sallyport/host/status"
)

var (
	descRelayed = desc("vip_relayed_packets_total",
		"Packets of a routed VIP that took a detour between gateways: sent to the holder, received as the holder, or outbound for the holder.", "vip", "direction")
	descRelayedFor = desc("vip_relayed_seconds", "Time for which other gateways have kept relaying the VIP's packets to this holder. 0 while the network delivers here.", "vip")
)

// collectRelay emits the Prometheus metrics of a routed VIP, which moves by BGP or a cloud's API. After a move, the network
// delivers its packets to the wrong gateway for a while, and that gateway relays them to the holder. In a cloud, that gateway
// also sends copies of the holder's packets out to the partners ("outbound"). gauge and total emit a gauge and a counter.
func collectRelay(v status.VIP, gauge func(*prometheus.Desc, float64, ...string), total func(*prometheus.Desc, uint64, ...string)) {
	if r := v.Relay; r != nil {
		total(descRelayed, r.Sent, v.Addr.String(), "sent")
		total(descRelayed, r.Received, v.Addr.String(), "received")
		total(descRelayed, r.Outbound, v.Addr.String(), "outbound")
		gauge(descRelayedFor, r.Seconds, v.Addr.String())
	}
}
