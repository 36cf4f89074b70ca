package server

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/sallyport/sallyport/host/status"
)

var (
	descInStep = desc("replication_in_step", "1 while the standby is in sync with the holder's conntrack entries, apart from its lag. Reported by the holder.", "vip", "standby")
	descLag    = desc("replication_lag_seconds", "Age of the oldest conntrack change that the standby has not applied yet.",
		"vip", "standby")
	descCopied    = desc("replication_bytes_total", "Bytes of conntrack replication traffic, sent and received.", "vip")
	descSnapshots = desc("replication_snapshots_total", "Full conntrack snapshots sent to new or lagging standbys.", "vip")
	descRefused   = desc("replication_refused_total", "Replicated conntrack entries that this kernel rejected.", "vip")
	descOverruns  = desc("replication_overruns_total", "Overruns of the conntrack event socket. Each causes a new snapshot.")
)

// collectReplication emits the Prometheus metrics of conntrack replication from each VIP's holder to the standby gateways.
func collectReplication(vips []status.VIP, gauge func(*prometheus.Desc, float64, ...string), total func(*prometheus.Desc, uint64, ...string)) {
	var overrunsReported bool
	for _, v := range vips {
		r, vip := v.Replication, v.Addr.String()
		if r == nil {
			continue
		}
		if !overrunsReported { // Overruns counts for the whole gateway, and is the same for every VIP
			total(descOverruns, r.Overruns)
			overrunsReported = true
		}
		for _, s := range r.Standbys {
			gauge(descInStep, boolValue(s.InSync), vip, s.Name)
			gauge(descLag, s.LagSeconds, vip, s.Name)
		}
		total(descCopied, r.Bytes, vip)
		total(descSnapshots, r.Snapshots, vip)
		total(descRefused, r.Refused, vip)
	}
}
