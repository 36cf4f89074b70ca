package election

// Reach says whether a VIP has been announced on its network, and whether a router has replied to it. Each heartbeat carries
// the value, so the next holder knows it too.
type Reach uint8

// The values of Reach.
const (
	// Unannounced means that no holder has announced the VIP yet, or that another host has its address. A holder must probe by
	// ARP or NDP before it announces the VIP.
	Unannounced Reach = iota
	// Announced means that a holder has announced the VIP, so the next holder may do so without a probe.
	Announced
	// Answered means Announced, and that a router has replied to pings from the VIP. Missing replies then indicate a fault.
	Answered
	// UnknownReach stands for a value of a later release in a heartbeat. The receiver keeps the Reach that it has.
	UnknownReach
)

// SetReach sets the VIP's Reach. Call it on the holder, whose heartbeats overwrite the value on the other members.
func (m *Machine) SetReach(vip string, reach Reach) {
	if c := m.vipState(vip); c != nil {
		c.reach = reach
	}
}

func (c *vipState) learnReach(heartbeat Entry) {
	if heartbeat.Reach != UnknownReach && heartbeat.Reach != c.reach {
		c.reach = heartbeat.Reach
		c.m.out.addressesChanged = true // the Machine's caller must read the VIP's state again
	}
}
