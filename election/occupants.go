package election

import (
	"slices"
	"time"
)

// A gateway must not claim a VIP that is already configured on another gateway's host. So the members of the election tell each
// other of such addresses. There are two kinds:
//   - "own": the address is the host's own;
//   - "floating": other software, such as keepalived, has added it.

// addressReport is a list of VIP addresses that are configured on another member's host. That member is their "occupant". It
// repeats the list with each periodic hello message, and sends nothing if the list is empty.
type addressReport struct {
	addrs []string
	heard time.Duration // when the list last arrived; also reset when the member restarts or returns
}

// update stores the list from a message, and reports whether it has changed. Most messages have no list. So a message without
// one clears the report only if no list has arrived for the time expiry.
func (r *addressReport) update(now time.Duration, addrs []string, expiry time.Duration) (changed bool) {
	if len(addrs) > 0 {
		r.heard = now
	} else if now-r.heard <= expiry {
		return false
	}
	if changed = !slices.Equal(r.addrs, addrs); changed {
		r.addrs = slices.Clone(addrs)
	}
	return changed
}

// SetAddresses records which VIPs are configured on this member's host, by kind. own replaces Config.Own. The next hello tells
// the other members.
func (m *Machine) SetAddresses(own, floating []string) {
	m.cfg.Own = own
	m.floatingAddrs = floating
}

// Occupants returns the names of two other members whose hosts have addr: one as its own address, and one as a floating address.
// A name is "" if there is no such member. The caller decides whether a floating address makes the gateways ineligible for a VIP.
func (m *Machine) Occupants(addr string) (own, floating string) {
	return m.owner(addr), m.occupant(addr, func(p *member) addressReport { return p.floating })
}

// owner returns the member whose host has the VIP as its own address, or "" if there is none.
func (m *Machine) owner(vip string) string {
	return m.occupant(vip, func(p *member) addressReport { return p.own })
}

// occupant returns the member that has reported the address, or the one with the lowest name if several have. reportOf picks the
// kind of report. A silent member counts too, because its host may still be up.
func (m *Machine) occupant(addr string, reportOf func(*member) addressReport) (first string) {
	if !m.members.anyAddressReport {
		return ""
	}
	for id, p := range m.members.known {
		if slices.Contains(reportOf(p).addrs, addr) && (first == "" || id < first) {
			first = id
		}
	}
	return first
}
