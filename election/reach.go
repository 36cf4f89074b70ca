package election

// Reach is what the group's holders have found out about a VIP's network. Each heartbeat has it, so a successor knows it too.
type Reach uint8

// The reaches.
const (
	// Withheld means that no holder has announced the VIP yet, or that another host has its address. A holder must probe first.
	Withheld Reach = iota
	// Announced means that a successor announces the VIP without a probe.
	Announced
	// Answered also means that a router has answered the VIP's pings, so that its silence is evidence.
	Answered
)

// reachTexts go into the field Successor, because a member of 0.7.0 refuses a new field. Its heartbeats mean Announced.
var reachTexts = [...]string{Withheld: "-", Announced: "", Answered: "+"}

// SetReach records a finding of the holder. Its heartbeats overwrite that of the other members.
func (m *Machine) SetReach(vip string, reach Reach) {
	if c := m.vipState(vip); c != nil {
		c.reach = reach
	}
}

func (c *vipState) learnReach(heartbeat Entry) {
	for reach, text := range reachTexts {
		if text == heartbeat.Successor && c.reach != Reach(reach) {
			c.reach, c.m.out.occupants = Reach(reach), true
		}
	}
}
