package vxlan

import (
	"context"
	"fmt"
	"syscall"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/listed"
)

// watchRoom is for a burst of announcements, in bytes.
const watchRoom = 1 << 20

// Watch calls moved when an interface has another MTU than before: ours follows the underlay's
// at the next Apply, and until then large packets are lost. It does so, too, for a new ip rule
// that the shortcut must not lead past. It calls mend, with its name, when
// somebody else took away what is ours: systemd-networkd does it to every ip rule at its restart.
// It returns when ctx is done.
func (a *Applier) Watch(ctx context.Context, moved func(), mend func(what string)) error {
	w := &watch{applier: a, mtus: mtus{}, moved: moved, mend: mend} // kept, so that nothing is missed between two subscriptions
	return w.follower().Run(ctx)
}

func (w *watch) follower() listed.Follower {
	return listed.Follower{
		Open: w.open, Heard: w.heard,
		Lost: func() { w.mend("routes or ip rules, or something else of which too much changes at a time") }, // it may have been about ours
		Failed: func(err error) {
			w.applier.log.Warn("changes of interfaces, routes and ip rules are not followed, and looked at with the next view", "error", err)
		},
	}
}

// watch follows what the kernel announces.
type watch struct {
	applier *Applier
	mtus    mtus
	up      bool // our interface is
	moved   func()
	mend    func(what string)
}

// open subscribes, and then looks at what may have changed before.
func (w *watch) open() (*nl.NetlinkSocket, error) {
	sock, err := nl.Subscribe(unix.NETLINK_ROUTE, unix.RTNLGRP_LINK, unix.RTNLGRP_IPV4_IFADDR, unix.RTNLGRP_IPV4_ROUTE, unix.RTNLGRP_IPV4_RULE,
		unix.RTNLGRP_IPV6_ROUTE, unix.RTNLGRP_IPV6_RULE)
	if err != nil {
		return nil, fmt.Errorf("subscribe to changes of interfaces, routes and ip rules: %w", err)
	}
	if sock.SetReceiveBufferSize(watchRoom, true) != nil {
		_ = sock.SetReceiveBufferSize(watchRoom, false)
	}
	w.applier.mu.Lock()
	links, err := w.applier.conn.links()
	w.applier.mu.Unlock()
	if err != nil {
		sock.Close()
		return nil, err
	}
	for _, l := range links {
		w.link(l, false)
	}
	return sock, nil
}

func (w *watch) heard(m syscall.NetlinkMessage) {
	switch m.Header.Type {
	case unix.RTM_NEWLINK, unix.RTM_DELLINK:
		if len(m.Data) >= unix.SizeofIfInfomsg && m.Data[0] == unix.AF_UNSPEC { // a bridge tells of its ports apart
			w.link(decodeLink(m.Data), m.Header.Type == unix.RTM_DELLINK)
		}
	case unix.RTM_NEWRULE:
		if len(m.Data) >= unix.SizeofRtMsg && w.applier.barsShortcut(decodeRule(m.Data)) {
			w.moved()
		}
	case unix.RTM_DELADDR, unix.RTM_DELRULE, unix.RTM_DELROUTE, unix.RTM_NEWROUTE:
		if what := w.applier.lost(m); what != "" {
			w.mend(what)
		}
	}
}

// link takes what an interface is now. The MTU of ours does not count, or who sets it again and
// again would be fought as fast. Its routes go with it, unannounced.
func (w *watch) link(l link, gone bool) {
	name := w.applier.cfg.Device
	if other := w.mtus.differ(l, gone); other && l.name != name {
		w.moved()
	}
	if l.name != name {
		return
	}
	before := w.up
	if w.up = l.up && !gone; before && !w.up && !w.applier.deviceUp() {
		w.mend("interface " + name)
	}
}

// deviceUp asks the kernel: what it announced may be of before our own Apply, and heard late.
func (a *Applier) deviceUp() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	dev, err := a.conn.link(a.cfg.Device, 0)
	return err == nil && dev.up
}

// lost says what of ours somebody else took away or replaced, "" for nothing.
func (a *Applier) lost(m syscall.NetlinkMessage) string {
	if len(m.Data) < unix.SizeofIfAddrmsg {
		return ""
	}
	a.mu.Lock() // what this program changes is announced while it does
	defer a.mu.Unlock()
	have := a.mirrors[m.Data[0]]
	if m.Header.Pid == a.conn.port || have == nil || have.last == 0 {
		return ""
	}
	within := func(table int) bool { return have.first <= table && table <= have.last }
	switch m.Header.Type {
	case unix.RTM_DELADDR:
		if dev, err := a.conn.link(a.cfg.Device, 0); err == nil && dev.index == int(asU32(m.Data[4:])) {
			return "the address of interface " + dev.name
		}
	case unix.RTM_DELRULE:
		r := decodeRule(m.Data)
		if r.protocol == Protocol && (within(r.Table) || a.ledOut(have, r)) {
			return ruleString(r.Rule)
		}
	default:
		e := decodeRoute(m.Data)
		replaced := m.Header.Type == unix.RTM_NEWROUTE && m.Header.Flags&unix.NLM_F_REPLACE != 0
		if within(e.table) && (replaced || m.Header.Type == unix.RTM_DELROUTE && e.protocol == Protocol) {
			return e.String()
		}
	}
	return ""
}

// ledOut says whether the rule is the gateway's of the ways out, and these are there: package wayout takes the rule away last.
func (a *Applier) ledOut(have *mirror, r listedRule) bool {
	if r.Table != a.cfg.TableBase || have.first != a.cfg.TableBase+a.cfg.Marks.Down() {
		return false
	}
	ways, err := a.conn.routes(have.family, r.Table, 0, 0)
	return err == nil && len(ways) > 0
}

// mtus of interfaces.
type mtus map[int]int

// differ takes what is so now, and says whether it was otherwise before.
func (m mtus) differ(l link, gone bool) bool {
	before, known := m[l.index]
	m[l.index] = l.mtu
	if gone {
		delete(m, l.index)
	}
	return known && !gone && before != l.mtu
}
