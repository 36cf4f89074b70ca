package election

import "slices"

// Selection has, for each VIP that only some members may hold, the names of those members. If this member has never heard from
// one of them, it does not know the name, and the list has "" in its place. A selection plays no part in votes and leases: it
// only shortens waits. Before a member campaigns for a VIP, or moves one to balance the VIPs among the members, it need not
// wait for the members that cannot hold that VIP. To keep this member itself from holding a VIP, the caller uses SetEligible.
type Selection map[string][]string

// Admits reports whether the member may hold the VIP.
func (s Selection) Admits(vip, member string) bool {
	members, restricted := s[vip]
	return !restricted || slices.Contains(members, member)
}

// Select sets the selection. Conntrack entries of a VIP that this member may not hold are not replicated to it, so Select
// forgets that this member has received that VIP's entries.
func (m *Machine) Select(s Selection) {
	m.selection = s
	for _, c := range m.vipStates {
		if c.stage != holding && !s.Admits(c.vip, m.cfg.ID) {
			c.hasConntrack = false
		}
	}
}

// allAdmittedLive reports whether all members that may hold the VIP are among the live voters.
func (m *Machine) allAdmittedLive(vip string, voters []string) bool {
	members, restricted := m.selection[vip]
	if !restricted {
		return len(voters) >= m.cfg.Replicas
	}
	return !slices.ContainsFunc(members, func(id string) bool { return !slices.Contains(voters, id) })
}
