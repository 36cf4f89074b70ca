package vxlan

import (
	"errors"
	"fmt"
	"net/netip"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// This file diagnoses drops by the kernel's reverse-path filter (rp_filter). It changes nothing.

// strictFilter is the rp_filter that drops a packet if its answer would leave by another interface.
const strictFilter = 1

// Strictness says whether an interface has strict reverse-path filtering, and why.
type Strictness int

// The values of Strictness. On an interface without an IPv4 address, the loose filter acts as the strict one
// (__fib_validate_source, net/ipv4/fib_frontend.c).
const (
	NotStrict Strictness = iota
	StrictBySysctl
	StrictWithoutAddress
)

// RPFilterDrops reports whether a strict reverse-path filter would drop a packet with the mark that arrives on the interface.
func (a *Applier) RPFilterDrops(iface string, from, to netip.Addr, mark uint32) (bool, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if from.Is6() { // IPv6 has no such filter
		return false, nil
	}
	index, strict, err := a.reverseFilter(iface)
	if strict == NotStrict {
		return false, err
	}
	return a.rejectsSource(index, from, to, mark), nil
}

// LacksRouteBack reports whether the tunnel device's loose filter would drop an IPv4 packet, because this host has no
// route to its source.
func (a *Applier) LacksRouteBack(from, to netip.Addr, mark uint32) bool {
	// Look for a route to the source first. rejectsSource alone would also be true if the destination had a blackhole route.
	if _, err := a.Lookup(from, 0); err == nil {
		return false
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	dev, err := a.conn.link(a.cfg.Device, 0)
	return err == nil && a.rejectsSource(dev.index, from, to, mark)
}

// rejectsSource asks the kernel to route a packet as if it arrived on the interface, and reports whether it rejects the source.
func (a *Applier) rejectsSource(index int, from, to netip.Addr, mark uint32) bool {
	msg := &nl.RtMsg{RtMsg: unix.RtMsg{Family: unix.AF_INET, Dst_len: 32, Src_len: 32}}
	_, err := a.conn.get(unix.RTM_GETROUTE, body(msg, attr(unix.RTA_DST, to.AsSlice()), attr(unix.RTA_SRC, from.AsSlice()),
		attr(unix.RTA_IIF, u32(index)), attr(unix.RTA_MARK, nl.Uint32Attr(mark))))
	return errors.Is(err, unix.EXDEV) || errors.Is(err, unix.EINVAL) // the latter from Linux 6.13 on
}

// StrictnessOf returns the interface's Strictness, or NotStrict if the interface cannot be read.
func (a *Applier) StrictnessOf(iface string) Strictness {
	a.mu.Lock()
	defer a.mu.Unlock()
	_, strict, _ := a.reverseFilter(iface)
	return strict
}

// reverseFilter returns the interface's index and Strictness. The kernel uses the higher of conf.all.rp_filter and the
// interface's own value.
func (a *Applier) reverseFilter(iface string) (index int, strict Strictness, err error) {
	in, err := a.conn.link(iface, 0)
	if err != nil {
		return 0, NotStrict, fmt.Errorf("read interface %s: %w", iface, err)
	}
	all, err := a.conn.netconf(unix.AF_INET, netconfaAll, netconfaRPFilter)
	switch filter := max(int(all), in.rpFilter); {
	case err != nil || filter == 0:
		return in.index, NotStrict, err
	case filter == strictFilter:
		return in.index, StrictBySysctl, nil
	}
	addrs, err := a.conn.addresses(unix.AF_INET, in.index)
	if err != nil || len(addrs) > 0 {
		return in.index, NotStrict, err
	}
	return in.index, StrictWithoutAddress, nil
}
