package vip

import "net/netip"

// Zones returns the availability zone (zone=) of each VIP that has one.
func Zones(vips []VIP) map[netip.Addr]string {
	zones := map[netip.Addr]string{}
	for _, v := range vips {
		if v.Zone != "" {
			zones[v.Addr] = v.Zone
		}
	}
	return zones
}
