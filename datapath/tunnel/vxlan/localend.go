package vxlan

import (
	"fmt"
	"net/netip"

	"github.com/sallyport/sallyport/datapath/tunnel"
)

// localEnd is this host's end of the tunnel: the values that all kernel routes into the tunnel have in common.
type localEnd struct {
	vni uint32
	oif int // the index of the tunnel device
	// local is the outer source. It is set explicitly, because for a packet to a VIP that this host holds, the kernel would
	// choose that VIP as the source. The source must be a node's address.
	local netip.Addr
	mtu   int // the MTU of the routes; 0 means the device's
	// devices has the indexes of the interfaces that routes name; 0 if one is missing or down.
	devices map[string]int
}

// outerSource returns the outer source of a route's packets.
func (at localEnd) outerSource(r tunnel.Route) netip.Addr {
	if r.Src.IsValid() {
		return r.Src
	}
	return at.local
}

// localEnd returns this host's tunnel end for the plan's routes into the device with the index oif.
func (a *Applier) localEnd(plan tunnel.Plan, oif int) (localEnd, error) {
	at := localEnd{vni: a.cfg.VNI, oif: oif, local: plan.Local, mtu: plan.MTU}
	if !plan.Local.Is6() {
		return at, nil
	}
	_, _, outerMTU, err := a.underlayOf(plan.Local)
	if err != nil {
		return at, err
	}
	// The kernel does not fragment IPv6 tunnel packets. So the routes' MTU leaves room for the tunnel's headers, and for further
	// headers on the way (Headroom).
	if outerMTU = max(outerMTU-tunnel.OverheadIPv6-plan.Headroom, minMTU); at.mtu == 0 || outerMTU < at.mtu {
		at.mtu = outerMTU
	}
	dev, err := a.conn.link("", oif)
	switch {
	case err != nil:
		err = fmt.Errorf("read device %s: %w", a.cfg.Device, err)
	case dev.mtu < minMTU:
		err = fmt.Errorf("device %s has an MTU of %d, and IPv6 needs %d: raise the MTU of the interface with %s to %d or more",
			dev.name, dev.mtu, minMTU, a.mtuSource(plan.Local), minMTU+tunnel.OverheadIPv6)
	case dev.mtuIPv6 == 0:
		err = noIPv6("IPv6 is off on device %s: set net.ipv6.conf.%[1]s.disable_ipv6, and net.ipv6.conf.default.disable_ipv6, to 0", dev.name)
	}
	return at, err
}

// mtuSource returns the tunnel end whose interface decides the device's MTU. Both address families, and a host's agent and
// gateway, share the device, so they must agree: the IPv4 end wins if one was applied and this host still has it.
func (a *Applier) mtuSource(local netip.Addr) netip.Addr {
	if local.Is4() {
		return local
	}
	if dev, err := a.conn.link(a.cfg.Device, 0); err == nil {
		if four := recordedLocalAddr(dev); four.IsValid() { // from the device's alias
			if _, _, _, err := a.underlayOf(four); err == nil {
				return four
			}
		}
	}
	return local
}
