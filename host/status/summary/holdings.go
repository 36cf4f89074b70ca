package summary

import (
	"maps"
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/host/status"
)

// Holding lists the VIPs that one gateway holds.
type Holding struct {
	Gateway string `json:"gateway"` // "" for the VIPs without a holder
	Count   int    `json:"count"`
	VIPs    string `json:"vips"` // for display, with consecutive addresses as FIRST-LAST
}

// Holders returns the holder of each VIP. An agent knows none.
func Holders(s status.Status) map[netip.Addr]string {
	if s.Program == "agent" {
		return nil
	}
	holders := map[netip.Addr]string{}
	for _, v := range s.VIPs {
		holders[v.Addr] = v.Holder
	}
	return holders
}

// Holdings sorts the VIPs by holder. Those without one come first.
func Holdings(holders map[netip.Addr]string) []Holding {
	held := map[string][]netip.Addr{}
	for vip, gateway := range holders {
		held[gateway] = append(held[gateway], vip)
	}
	all := []Holding{}
	for _, gateway := range slices.Sorted(maps.Keys(held)) {
		all = append(all, Holding{Gateway: gateway, Count: len(held[gateway]), VIPs: Ranges(held[gateway])})
	}
	return all
}
