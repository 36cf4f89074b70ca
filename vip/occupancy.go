package vip

import "time"

const (
	// RecheckEvery is how often a holder probes whether another host still has a VIP's address.
	RecheckEvery = 10 * time.Second
	// VacantAfter is how long that host must be silent before the VIP is announced. The wait is long because the host may only
	// be rebooting. It must then find its address free, or its duplicate address detection fails (RFC 5227, section 2.1.1; RFC
	// 4862, section 5.4.5).
	VacantAfter = 10 * time.Minute
)

// Occupancy decides from ARP or NDP probes whether another host has a VIP's address, and so whether the VIP may be announced.
type Occupancy struct {
	answers int           // how many probes were answered
	last    time.Duration // of the last answer
}

// Probed records a probe's result. It returns the time until the next probe, or 0 if the VIP may be announced.
func (o *Occupancy) Probed(now time.Duration, answered bool) (next time.Duration) {
	if answered {
		o.answers++
		o.last = now
	}
	switch {
	case o.Confirmed() && now-o.last < VacantAfter:
		return RecheckEvery
	case answered: // the first answer: probe again to confirm it
		return ProbeAfter
	}
	*o = Occupancy{}
	return 0
}

// Confirmed reports whether another host has the address. That takes two answers, because the first may come from a switch that
// still answers for the VIP's last holder.
func (o *Occupancy) Confirmed() bool { return o.answers > 1 }
