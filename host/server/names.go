package server

import (
	"net/netip"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/sallyport/sallyport/host/dnscache"
	"github.com/sallyport/sallyport/host/status"
)

var (
	descNames      = desc("names", "Hostnames of FQDN destinations being resolved, by the VIP of their routes.", "vip")
	descUnresolved = desc("names_unresolved", "Hostnames of FQDN destinations for which DNS returns no address.", "vip")
)

// collectNames emits the Prometheus metrics that count each VIP's FQDN destinations. A VIP without any reads zero rather than
// missing.
func collectNames(vips []status.VIP, all []dnscache.Entry, gauge func(*prometheus.Desc, float64, ...string)) {
	count, unresolved := map[netip.Addr]int{}, map[netip.Addr]int{}
	for _, v := range vips {
		count[v.Addr] = 0
	}
	for _, e := range all {
		if count[e.VIP]++; e.Failure != "" {
			unresolved[e.VIP]++
		}
	}
	for vip, n := range count {
		gauge(descNames, float64(n), vip.String())
		gauge(descUnresolved, float64(unresolved[vip]), vip.String())
	}
}
