package election

// A VIP's address may be another host's, so a holder probes for it before the group's first announcement. A successor
// must not lose time with that. Each heartbeat therefore says whether the holder still withholds the VIP.

// SetAnnounced records whether the group's VIP is on the network. A holder's heartbeats overwrite that on the other members.
func (m *Machine) SetAnnounced(vip string, announced bool) {
	if c := m.contest(vip); c != nil {
		c.announced = announced
	}
}

// withholder returns the Heir of a heartbeat.
func (c *contest) withholder() string {
	if c.announced {
		return ""
	}
	return c.m.cfg.ID
}

func (c *contest) learnAnnounced(heartbeat Entry) {
	announced := heartbeat.Heir == ""
	c.m.out.occupants = c.m.out.occupants || announced != c.announced
	c.announced = announced
}
