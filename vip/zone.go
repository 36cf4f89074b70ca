package vip

import "net/netip"

// Zones returns the availability zone of each VIP that has the option zone= of --vip. If a route has several VIPs, a pod prefers
// those of its own zone.
func Zones(vips []VIP) map[netip.Addr]string {
	zones := map[netip.Addr]string{}
	for _, v := range vips {
		if v.Zone != "" {
			zones[v.Addr] = v.Zone
		}
	}
	return zones
}
