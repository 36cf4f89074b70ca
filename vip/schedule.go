package vip

import "time"

// Schedule has the times at which a VIP is announced by gratuitous ARP or NDP, counted from when this host adds it. The first
// announcement moves all traffic. The early repeats cover frames lost in the rush of a takeover, and a switch port or bond that
// only now starts to forward. The repeats up to 5 s outlast a neighbour that locks its entry against changes (locktime, 1 s) and
// a host that was busy. With many VIPs the repeats come later, because they wait for the interface's ARP rate limit.
var Schedule = []time.Duration{
	0,
	100 * time.Millisecond,
	300 * time.Millisecond,
	1 * time.Second,
	2 * time.Second,
	5 * time.Second,
}

// Repeat is the interval of announcements after the Schedule, for as long as the VIP is held. Each costs only two frames, and
// corrects a neighbour that has learnt another MAC, or a switch that has forgotten the port.
const Repeat = 30 * time.Second

// AnnounceAt returns how long after this host has added the VIP the nth announcement is due. The first has n = 0.
func AnnounceAt(n int) time.Duration {
	if n < len(Schedule) {
		return Schedule[n]
	}
	last := len(Schedule) - 1
	return Schedule[last] + time.Duration(n-last)*Repeat
}
