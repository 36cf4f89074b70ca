package election

import "slices"

// Selection has, for each VIP that only some members may hold, the names of those members. A member that has never been heard
// is listed as "". A selection plays no part in votes and leases: it only tells a member for whom it need not wait before it
// campaigns or spreads VIPs. To keep this member itself from holding a VIP, the caller uses SetEligible.
type Selection map[string][]string

// Admits reports whether the member may hold the VIP.
func (s Selection) Admits(vip, member string) bool {
	members, restricted := s[vip]
	return !restricted || slices.Contains(members, member)
}

// Select sets the selection. Conntrack entries of a VIP that this member may not hold are not replicated to it, so Select
// undoes ConntrackSynced for such a VIP.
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
