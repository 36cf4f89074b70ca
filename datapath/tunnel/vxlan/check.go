package vxlan

import (
	"errors"
	"fmt"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/internal/inet"
)

// From include/uapi/linux/netconf.h; x/sys/unix lacks them.
const (
	netconfaIfindex    = 1
	netconfaForwarding = 2
	netconfaRPFilter   = 3
	netconfaAll        = -1
)

// minMTU is IPv6's minimum MTU (RFC 8200, section 5). An IPv6 tunnel must leave that much for the inner packets. An IPv4 tunnel
// only needs an underlay with this MTU, which is what some VPNs have.
const minMTU = 1280

// Check returns the settings of this host that keep the tunnel from working, each with its remedy. They belong to the host, so
// Check does not change them. Strict reverse-path filtering (all.rp_filter=1) is not reported, because the tunnel device's own
// loose setting overrides it. RPFilterDrops reports what a strict filter drops on other interfaces.
//
// Check finds the underlay, the interface that carries the tunnel's packets, through the address recorded on the tunnel device.
// So before the first Apply it checks only host-wide settings.
func (a *Applier) Check() []cluster.Problem {
	a.mu.Lock()
	defer a.mu.Unlock()
	var problems []cluster.Problem
	report := func(kind *cluster.ProblemKind, object cluster.Object, format string, args ...any) {
		problems = append(problems, kind.On(object, fmt.Sprintf(format, args...)).HarmingFamily(inet.IPv4))
	}
	if a.localIPv6.IsValid() {
		problems = a.checkIPv6()
		// last is the highest of Sallyport's IPv4 routing tables. If it is 0, there is no IPv4 VIP, so skip the IPv4 checks.
		if a.mirrors[unix.AF_INET].last == 0 {
			return problems
		}
	}
	forwards, err := a.conn.forwarding(netconfaAll)
	if err != nil {
		report(cluster.TunnelUnchecked, cluster.KindSysctl.Named("net.ipv4.ip_forward"), "%v", err)
		return problems
	}
	dev, err := a.conn.link(a.cfg.Device, 0)
	// The kernel uses the forwarding setting of the input interface. If ip_forward is 0 but the tunnel device has forwarding on,
	// the tunnel still works, so this is no outage.
	if !forwards && err == nil && dev.forwarding != 0 {
		report(cluster.ForwardingPartlyOff, cluster.KindSysctl.Named("net.ipv4.ip_forward"),
			"is 0, so only interfaces with a setting of their own forward for this host's pods: set it to 1")
		forwards = true
	}
	if !forwards {
		report(cluster.ForwardingOff, cluster.KindSysctl.Named("net.ipv4.ip_forward"),
			"is 0, so this host forwards nothing for its pods: set it to 1")
	}
	if errors.Is(err, unix.ENODEV) {
		return problems
	}
	if err != nil {
		report(cluster.TunnelUnchecked, cluster.KindInterface.Named(a.cfg.Device), "cannot be read: %v", err)
		return problems
	}
	if forwards && dev.forwarding == 0 {
		report(cluster.ForwardingOff, cluster.KindSysctl.Named("net.ipv4.conf."+dev.name+".forwarding"),
			"is 0, so packets from the tunnel are not forwarded: set it, and net.ipv4.conf.default.forwarding, to 1")
	}
	local := recordedLocalAddr(dev) // this host's tunnel endpoint
	if !local.IsValid() {
		return problems
	}
	underlay, err := a.recentUnderlay(local)
	if err != nil {
		report(cluster.TunnelUnchecked, cluster.KindInterface.Named(dev.name), "%v", err)
		return problems
	}
	if forwards && underlay.forwarding == 0 {
		report(cluster.ForwardingOff, cluster.KindSysctl.Named("net.ipv4.conf."+underlay.name+".forwarding"),
			"is 0, so packets that arrive on this interface are not forwarded: set it to 1")
	}
	if dev.mtu+tunnel.Overhead < minMTU {
		report(cluster.UnderlayMTUSmall, cluster.KindInterface.Named(underlay.name),
			"leaves packets inside the tunnel an MTU of %d: raise its MTU to %d or more", dev.mtu, minMTU)
	}
	return problems
}

// checkIPv6 is the IPv6 part of Check. IPv6 has no rp_filter, and forwarding is not switched per interface.
func (a *Applier) checkIPv6() (problems []cluster.Problem) {
	report := func(kind *cluster.ProblemKind, object cluster.Object, format string, args ...any) {
		problems = append(problems, kind.On(object, fmt.Sprintf(format, args...)).HarmingFamily(inet.IPv6))
	}
	forwarding := cluster.KindSysctl.Named("net.ipv6.conf.all.forwarding")
	switch forwards, err := a.conn.netconf(unix.AF_INET6, netconfaAll, netconfaForwarding); {
	case err != nil:
		report(cluster.TunnelUnchecked, forwarding, "%v", err)
	case forwards == 0:
		report(cluster.ForwardingOff, forwarding,
			"is 0, so this host forwards no IPv6 for its pods: set it to 1, "+
				"and accept_ra to 2 on the interface where a router advertises the default route")
	}
	underlay, err := a.recentUnderlay(a.localIPv6)
	outerMTU := underlay.familyMTU(inet.IPv6)
	// An endpoint on lo says nothing about the network's MTU. underlayOf then takes the smallest MTU of the other interfaces.
	if underlay.loopback {
		_, underlay, outerMTU, err = a.underlayOf(a.localIPv6)
	}
	switch innerMTU := outerMTU - tunnel.OverheadIPv6; {
	case err != nil:
		report(cluster.TunnelUnchecked, cluster.KindInterface.Named(a.cfg.Device), "%v", err)
	case innerMTU < minMTU:
		report(cluster.UnderlayMTUStopsIPv6, cluster.KindInterface.Named(underlay.name),
			"leaves IPv6 packets inside the tunnel an MTU of %d: raise its MTU to %d or more", innerMTU, minMTU+tunnel.OverheadIPv6)
	}
	return problems
}

// forwarding reads net.ipv4.conf.*.forwarding of an interface or of "all", which
// is ip_forward.
func (c *conn) forwarding(index int) (bool, error) {
	value, err := c.netconf(unix.AF_INET, index, netconfaForwarding)
	return value != 0, err
}

// netconf reads one setting of an interface, or of "all".
func (c *conn) netconf(family uint8, index int, setting uint16) (uint32, error) {
	// A struct netconfmsg is the family alone, padded.
	msg := append([]byte{family, 0, 0, 0}, attr(netconfaIfindex, nl.Uint32Attr(uint32(int32(index)))).Serialize()...)
	answer, err := c.get(unix.RTM_GETNETCONF, msg)
	if err != nil {
		return 0, fmt.Errorf("cannot be read: %w", err)
	}
	for typ, data := range attributes(answer[min(4, len(answer)):]) {
		if typ == setting {
			return asU32(data), nil
		}
	}
	return 0, errors.New("cannot be read: the kernel does not report it")
}
