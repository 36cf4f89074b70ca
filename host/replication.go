package host

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/sallyport/sallyport/inspect"
)

var (
	descInStep    = desc("replication_in_step", "1 while the standby has all that the holder, which says this, has, but for what it lags by.", "vip", "standby")
	descLag       = desc("replication_lag_seconds", "For how long the oldest change waits that the standby has not taken over.", "vip", "standby")
	descCopied    = desc("replication_bytes_total", "Bytes of replicated connections, sent and received.", "vip")
	descSnapshots = desc("replication_snapshots_total", "Snapshots sent to standbys that were new or lagged.", "vip")
	descRefused   = desc("replication_refused_total", "Replicated connections that this kernel did not take.", "vip")
	descOverruns  = desc("replication_overruns_total", "Times that this kernel had more to tell than was read; each costs a snapshot.")
)

func describeReplication(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{descInStep, descLag, descCopied, descSnapshots, descRefused, descOverruns} {
		ch <- d
	}
}

func collectReplication(vips []inspect.VIP, gauge func(*prometheus.Desc, float64, ...string), total func(*prometheus.Desc, uint64, ...string)) {
	for i, v := range vips {
		r, vip := v.Replication, v.Addr.String()
		if r == nil {
			continue
		}
		if i == 0 {
			total(descOverruns, r.Overruns)
		}
		for _, s := range r.Standbys {
			gauge(descInStep, flag(s.InStep), vip, s.Name)
			gauge(descLag, s.LagSeconds, vip, s.Name)
		}
		total(descCopied, r.Bytes, vip)
		total(descSnapshots, r.Snapshots, vip)
		total(descRefused, r.Refused, vip)
	}
}
