package vip

import "time"

const (
	// DefendInterval is the shortest time between two defences of an address (RFC 5227, section 1.1).
	DefendInterval = 10 * time.Second
	// Moving is how long after a claim another host's announcement may still be the last holder's: a busy segment or
	// machine reorders frames.
	Moving = time.Second
	// ProbeAfter is how long after a claim the holder probes for another owner. Until then, a switch that suppresses ARP
	// may still answer with the last holder's MAC.
	ProbeAfter = 3 * time.Second
)

// Defence decides how a holder reacts to other hosts that claim its VIP. Following RFC 5227, section 2.4 (c), the
// holder keeps the VIP, because partners depend on it. It announces at most once per DefendInterval, so that two
// defending hosts do not flood the segment.
type Defence struct {
	last      time.Duration
	announced bool
}

// Heard judges a claim that is heard at now, for a VIP that this host has held from since on. It reports whether the
// claim is a foreign host's, and whether to announce the VIP.
func (d *Defence) Heard(now, since time.Duration) (foreign, announce bool) {
	if now-since < Moving {
		return false, false
	}
	if d.announced && now-d.last < DefendInterval {
		return true, false
	}
	d.last, d.announced = now, true
	return true, true
}
