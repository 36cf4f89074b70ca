package election

import "hash/fnv"

// score ranks a member (a gateway) for a VIP by rendezvous hashing. Each VIP has its own order of the members, so the VIPs spread
// over them. Every member computes the same order.
func score(vip, id string) uint64 {
	h := fnv.New64a()
	h.Write([]byte(vip))
	h.Write([]byte{0})
	h.Write([]byte(id))
	// FNV's high bits barely depend on the last bytes, in which names of nodes
	// differ; the finaliser of MurmurHash3 (fmix64) spreads them.
	x := h.Sum64()
	x ^= x >> 33
	x *= 0xff51afd7ed558ccd
	x ^= x >> 33
	x *= 0xc4ceb9fe1a85ec53
	return x ^ x>>33
}

// ranksBefore reports whether a comes before b in the order of candidacy for vip.
func ranksBefore(vip, a, b string) bool {
	sa, sb := score(vip, a), score(vip, b)
	return sa > sb || sa == sb && a < b
}

// firstChoice returns the member that should hold a VIP that has had no holder yet. It deals out the VIPs in order, like cards,
// until it gets to this one. Ranks alone would often leave one of three members without any of six VIPs.
func (m *Machine) firstChoice(vip string) string {
	vipCount := map[string]int{} // how many VIPs each member has got so far
	choice := ""
	for _, c := range m.vipStates {
		choice = ""
		for _, id := range m.members.seats { // the voting members, sorted
			// Among the live members that may hold c.vip, choose the one with the fewest VIPs so far. The rank breaks a tie.
			if !m.isLive(id) || !m.selection.Admits(c.vip, id) {
				continue
			}
			winsTie := vipCount[id] == vipCount[choice] && ranksBefore(c.vip, id, choice)
			if choice == "" || vipCount[id] < vipCount[choice] || winsTie {
				choice = id
			}
		}
		if c.vip == vip {
			break
		}
		vipCount[choice]++
	}
	return choice
}
