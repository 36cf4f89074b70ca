package vip

import "time"

const (
	// DefendInterval is the shortest time between two defences of an address (RFC 5227, section 1.1).
	DefendInterval = 10 * time.Second
	// TakeoverGrace is how long after this host has added a VIP another host's announcement may still be the last holder's. A
	// busy network or machine reorders frames.
	TakeoverGrace = time.Second
	// ProbeAfter is how long a new holder waits before it probes whether another host has the address. Until then, a switch
	// that suppresses ARP may still answer with the last holder's MAC.
	ProbeAfter = 3 * time.Second
)

// Defence decides how a holder reacts to other hosts that claim its VIP. Following RFC 5227, section 2.4 (c), the
// holder keeps the VIP, because partners depend on it. It announces at most once per DefendInterval, so that two
// defending hosts do not flood the segment.
type Defence struct {
	last      time.Duration // when this host last announced the VIP to defend it
	announced bool          // this host has defended the VIP before, so last is valid
}

// OnConflict judges an ARP or NDP packet, received at now, in which another host uses the VIP. since is when this host became
// the holder. Both are times since boot (boottime.Now). foreign is true for a real conflict, and false if the packet may be a late
// one from the last holder. announce says whether to announce the VIP now.
func (d *Defence) OnConflict(now, since time.Duration) (foreign, announce bool) {
	if now-since < TakeoverGrace {
		return false, false
	}
	if d.announced && now-d.last < DefendInterval {
		return true, false
	}
	d.last, d.announced = now, true
	return true, true
}
