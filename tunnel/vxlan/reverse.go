package vxlan

import (
	"errors"
	"fmt"
	"net/netip"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// strictFilter is the rp_filter that drops a packet if its answer would leave by another interface.
const strictFilter = 1

// Refused reports whether a strict reverse-path filter would drop a packet with the mark that arrives on the interface.
func (a *Applier) Refused(iface string, from, to netip.Addr, mark uint32) (bool, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if from.Is6() { // IPv6 has no such filter
		return false, nil
	}
	index, strict, err := a.reverseFilter(iface)
	if !strict {
		return false, err
	}
	msg := &nl.RtMsg{RtMsg: unix.RtMsg{Family: unix.AF_INET, Dst_len: 32, Src_len: 32}}
	_, err = a.conn.get(unix.RTM_GETROUTE, body(msg, attr(unix.RTA_DST, to.AsSlice()), attr(unix.RTA_SRC, from.AsSlice()),
		attr(unix.RTA_IIF, u32(index)), attr(unix.RTA_MARK, nl.Uint32Attr(mark))))
	return errors.Is(err, unix.EXDEV) || errors.Is(err, unix.EINVAL), nil // the latter from Linux 6.13 on
}

// FiltersStrictly reports whether the interface is known to have a strict reverse-path filter.
func (a *Applier) FiltersStrictly(iface string) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	_, strict, _ := a.reverseFilter(iface)
	return strict
}

func (a *Applier) reverseFilter(iface string) (index int, strict bool, err error) {
	in, err := a.conn.link(iface, 0)
	if err != nil {
		return 0, false, fmt.Errorf("read interface %s: %w", iface, err)
	}
	all, err := a.conn.netconf(unix.AF_INET, netconfaAll, netconfaRPFilter)
	return in.index, err == nil && max(int(all), in.rpFilter) == strictFilter, err
}
