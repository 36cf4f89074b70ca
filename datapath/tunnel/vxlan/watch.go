package vxlan

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"syscall"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/internal/netlink/listwatch"
)

// Watch follows the kernel's events until ctx is done.
//
// It calls reapply in three cases:
//   - An interface's MTU has changed. Our device follows the underlay only at the next Apply, and until then large packets are
//     lost.
//   - Other software has added an ip rule among Sallyport's. Unmarked packets jump over those priorities (tunnel.Plan.Shortcut),
//     and would skip that rule too.
//   - An interface is up again, and lacks our routes through it.
//
// It calls repair when other software has removed or changed one of our routes or ip rules, or our device. The argument names
// the object. For example, systemd-networkd removes every ip rule when it restarts.
func (a *Applier) Watch(ctx context.Context, reapply func(), repair func(what string)) error {
	w := &watch{applier: a, mtus: mtus{}, reapply: reapply, repair: repair} // outlives a subscription, so no change is missed between two
	return w.follower().Run(ctx)
}

func (w *watch) follower() listwatch.Follower {
	return listwatch.Follower{
		Open: w.open, OnMessage: w.onEvent,
		OnOverflow: func() { // a lost event may have been about our routes or rules
			w.applier.mu.Lock()
			w.applier.markForRepair(func(tunnel.Plan) bool { return true })
			w.applier.mu.Unlock()
			w.repair("possibly routes or ip rules (netlink events were lost)")
		},
		OnError: func(err error) {
			w.applier.log.Warn("cannot watch interfaces, routes and ip rules for changes: they are checked at the next apply",
				"error", err)
		},
	}
}

// watch is the state of one call of Watch.
type watch struct {
	applier *Applier
	mtus    mtus
	device  link // the tunnel device, as of its last event
	reapply func()
	repair  func(what string)
}

// open subscribes, and then lists the interfaces to catch changes from before the subscription.
func (w *watch) open() (*nl.NetlinkSocket, error) {
	sock, err := listwatch.Subscribe(unix.NETLINK_ROUTE, unix.RTNLGRP_LINK, unix.RTNLGRP_IPV4_IFADDR, unix.RTNLGRP_IPV4_ROUTE, unix.RTNLGRP_IPV4_RULE,
		unix.RTNLGRP_IPV6_ROUTE, unix.RTNLGRP_IPV6_RULE, unix.RTNLGRP_IPV4_NETCONF)
	if err != nil {
		return nil, fmt.Errorf("subscribe to changes of interfaces, routes and ip rules: %w", err)
	}
	w.applier.mu.Lock()
	links, err := w.applier.conn.links()
	// skipHarmlessRoutes filters out the events of our own route changes, and of additions that replace no route.
	err = errors.Join(err, skipHarmlessRoutes(sock.GetFd(), w.applier.conn.Port()))
	w.applier.mu.Unlock()
	if err != nil {
		sock.Close()
		return nil, err
	}
	for _, l := range links {
		w.onLink(l, false)
	}
	return sock, nil
}

func (w *watch) onEvent(m syscall.NetlinkMessage) {
	switch m.Header.Type {
	case unix.RTM_NEWLINK, unix.RTM_DELLINK:
		if len(m.Data) >= unix.SizeofIfInfomsg && m.Data[0] == unix.AF_UNSPEC { // skips the AF_BRIDGE events of a bridge's ports
			w.onLink(decodeLink(m.Data), m.Header.Type == unix.RTM_DELLINK)
		}
	case unix.RTM_NEWNETCONF: // a sysctl of an interface, such as rp_filter; the attributes follow a 4-byte header
		for typ, data := range attributes(m.Data[min(4, len(m.Data)):]) {
			if typ == netconfaIfindex && w.device.up && int(asU32(data)) == w.device.index {
				w.checkDevice()
			}
		}
	case unix.RTM_NEWRULE: // it matters if it lies among the rules that unmarked packets jump over
		if len(m.Data) >= unix.SizeofRtMsg && w.applier.forbidsShortcut(decodeRule(m.Data)) {
			w.reapply()
		}
	case unix.RTM_DELADDR, unix.RTM_DELRULE, unix.RTM_DELROUTE, unix.RTM_NEWROUTE:
		if what := w.applier.removedByOthers(m); what != "" {
			w.repair(what)
		}
	}
}

// onLink processes the new state of an interface. When our device goes down or away, its routes vanish without events.
func (w *watch) onLink(l link, gone bool) {
	name := w.applier.cfg.Device
	if mtuChanged := w.mtus.update(l, gone); mtuChanged && l.name != name {
		w.reapply()
	}
	w.applier.mu.Lock()
	routesAreMissing := l.up && w.applier.markIfRoutesLost(l.name)
	w.applier.mu.Unlock()
	if routesAreMissing {
		w.reapply()
	}
	if l.name != name && l.index != w.device.index {
		return
	}
	wasUp := w.device.up
	w.device = l
	w.device.up = l.up && !gone && l.name == name
	// Check the device in three cases: it has gone down, it has a master such as a bridge, or its MTU is suspect. The MTU is fine
	// if it is that of any interface, less the tunnel's overhead. That need not be our own underlay: a host's agent and gateway
	// share the device, and they may use different underlays.
	isDownOrEnslaved := !w.device.up || l.master != 0
	if wasUp && (isDownOrEnslaved || !w.mtus.has(l.mtu+tunnel.Overhead)) {
		w.checkDevice()
	}
}

// checkDevice calls repair if the tunnel device differs from what was applied. It asks the kernel, because an event may arrive
// late and describe the state before our own Apply.
func (w *watch) checkDevice() {
	a := w.applier
	a.mu.Lock()
	var faults []string
	if a.local.IsValid() { // there has been an Apply
		_, faults = a.deviceFaults(a.local)
	}
	a.mu.Unlock()
	if len(faults) > 0 {
		w.repair("interface " + a.cfg.Device)
	}
}

// removedByOthers returns the name of the address, rule or route of ours that other software has removed or replaced in this
// event, or "".
func (a *Applier) removedByOthers(m syscall.NetlinkMessage) string {
	if len(m.Data) < unix.SizeofIfAddrmsg {
		return ""
	}
	a.mu.Lock() // waits for a running Apply or Remove, whose events arrive before it ends
	defer a.mu.Unlock()
	routeCopy := a.mirrors[m.Data[0]] // our copy of the kernel's routes, for the event's address family
	if m.Header.Pid == a.conn.Port() || routeCopy == nil {
		return ""
	}
	// managesTable reports whether a change in a routing table needs repair. It does in two kinds of table:
	//   - The tunnel's tables, numbered from routeCopy.first to routeCopy.last. last is 0 if there are none.
	//   - The tables of a plan that was passed to ApplyRoutes. managesTable then also marks that plan for repair. If other
	//     software uses the table too (SharedTableDevice is set), only an object with our protocol number counts.
	managesTable := func(table int, hasOurProtocol bool) bool {
		isCopied := routeCopy.last != 0 && routeCopy.first <= table && table <= routeCopy.last
		return isCopied || a.markForRepair(func(p tunnel.Plan) bool {
			isOurs := hasOurProtocol || p.SharedTableDevice == ""
			return p.Family.AF() == routeCopy.family && p.HasTable(table) && isOurs
		})
	}
	switch m.Header.Type {
	case unix.RTM_DELADDR: // with an interface's last address, its routes vanish without events
		dev, err := a.conn.link("", int(asU32(m.Data[4:]))) // by ifaddrmsg.ifa_index
		switch {
		case err != nil:
		case a.markIfRoutesLost(dev.name):
			return "the routes through interface " + dev.name
		case dev.name == a.cfg.Device && routeCopy.last != 0:
			return "the address of interface " + dev.name
		}
	case unix.RTM_DELRULE:
		if r := decodeRule(m.Data); r.protocol == tunnel.Protocol && managesTable(r.Table, true) {
			return ruleString(r.Rule)
		}
	default: // a route event: it counts if it replaces any route, or deletes one of ours
		e := decodeRoute(m.Data)
		hasOurProtocol := e.protocol == tunnel.Protocol
		replaced := m.Header.Type == unix.RTM_NEWROUTE && m.Header.Flags&unix.NLM_F_REPLACE != 0
		deleted := m.Header.Type == unix.RTM_DELROUTE && hasOurProtocol
		if (replaced || deleted) && managesTable(e.table, hasOurProtocol) {
			return e.String()
		}
	}
	return ""
}

// mtus holds the MTU of each interface, by index.
type mtus map[int]int

func (m mtus) has(mtu int) bool { return slices.Contains(slices.Collect(maps.Values(m)), mtu) }

// update records the link's MTU, and reports whether the link had another MTU before.
func (m mtus) update(l link, gone bool) bool {
	before, known := m[l.index]
	m[l.index] = l.mtu
	if gone {
		delete(m, l.index)
	}
	return known && !gone && before != l.mtu
}
