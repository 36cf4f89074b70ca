package server

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/sallyport/sallyport/host/status"
	"github.com/sallyport/sallyport/vip"
)

var (
	descCloudState = desc("vip_cloud_state", "1 for the state of the VIP in the cloud, as this gateway's mover knows it, and 0 for the other states.", "vip", "state")
	descMoverCalls = desc("mover_calls_total", "Completed runs of the mover, by verb and result.", "vip", "verb", "result")
)

// collectCloud emits the Prometheus metrics of the VIPs in a cloud. The mover is the command that tells the cloud's API where
// to deliver such a VIP. gauge and total each emit one gauge or counter.
func collectCloud(vips []status.VIP, gauge func(*prometheus.Desc, float64, ...string), total func(*prometheus.Desc, uint64, ...string)) {
	for _, v := range vips {
		if v.Cloud == nil {
			continue
		}
		for _, state := range vip.CloudStates {
			gauge(descCloudState, boolValue(state == v.Cloud.State), v.Addr.String(), string(state))
		}
		for verb, byResult := range v.Cloud.Calls {
			for result, n := range byResult {
				total(descMoverCalls, n, v.Addr.String(), verb, result)
			}
		}
	}
}
