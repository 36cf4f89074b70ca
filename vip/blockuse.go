package vip

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"time"
)

// keepUnusedFor is how long an address stays in use after its last route or connection. It is longer than the time between two
// counts of the connections.
const keepUnusedFor = time.Minute

// BlockUse tracks which addresses of a block (a CIDR of further egress IPs that moves with a VIP) are in use, and so need ARP or
// NDP. An address is in use while an EgressRoute has it as its egress IP, or while it has connections. A connection keeps its
// source address when its route gets another egress IP.
//
// All times are readings of one monotonic clock, as durations.
type BlockUse struct {
	routeAddrs []netip.Addr                 // the routes' egress IPs, sorted
	connected  map[netip.Addr]time.Duration // when each last had connections, or may have had
}

// SetRouteAddrs sets the addresses that routes use, which must be sorted. It reports whether they have changed. An address that
// no route uses any more is assumed to have connections still.
func (u *BlockUse) SetRouteAddrs(addrs []netip.Addr, now time.Duration) bool {
	before := u.routeAddrs
	u.routeAddrs = addrs
	for _, a := range before {
		if !inSorted(u.routeAddrs, a) {
			u.markConnected(a, now)
		}
	}
	return !slices.Equal(before, addrs)
}

// RecordConnected records the addresses that have connections now, and forgets those that have had none for keepUnusedFor.
func (u *BlockUse) RecordConnected(addrs []netip.Addr, now time.Duration) {
	maps.DeleteFunc(u.connected, func(_ netip.Addr, at time.Duration) bool { return now-at > keepUnusedFor })
	for _, a := range addrs {
		u.markConnected(a, now)
	}
}

func (u *BlockUse) markConnected(addr netip.Addr, now time.Duration) {
	if u.connected == nil {
		u.connected = map[netip.Addr]time.Duration{}
	}
	u.connected[addr] = now
}

// Has reports whether an address is in use.
func (u *BlockUse) Has(addr netip.Addr) bool {
	_, connected := u.connected[addr]
	return connected || inSorted(u.routeAddrs, addr)
}

// ByUrgency returns the addresses in use. Those with connections come first.
func (u *BlockUse) ByUrgency() []netip.Addr {
	all := slices.AppendSeq(slices.Clone(u.routeAddrs), maps.Keys(u.connected))
	slices.SortFunc(all, func(a, b netip.Addr) int { return cmp.Or(cmp.Compare(u.connected[b], u.connected[a]), a.Compare(b)) })
	return slices.Compact(all)
}
