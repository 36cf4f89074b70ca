package vxlan

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/netlink"
)

// mirror is a copy of the kernel's routes in some tables. Without it, an Apply would list thousands of routes to add one, which
// takes longer than all its other work. The mirror follows the kernel's events, whoever made the change. It reads the routes
// again in three cases:
//   - An event is not a simple change.
//   - Events were lost.
//   - The copy is old. The kernel sends no events for the routes of a device that goes down (net/ipv4/fib_frontend.c,
//     fib_disable_ip).
type mirror struct {
	requests, events *conn // netlink sockets: one lists the routes, the other receives their events
	family           uint8
	subscribed       bool

	first, last int // the range of routing tables that the copy covers; 0 while suspended
	// routes is the copy, sorted as by sortedRoutes. It is nil if the routes must be read again.
	routes  []*kernelRoute
	expires time.Time // when the routes are read again in any case
}

const (
	// mirrorBufferSize has room for the events of some ten thousand routes between two Applies.
	mirrorBufferSize = 8 << 20
	// mirrorMaxAge is how long the copy is trusted on events alone.
	mirrorMaxAge = 15 * time.Second
)

// newMirror returns a mirror in the network namespace of the calling thread. It receives no events before the first
// call of current. bufferSize is that of the event socket, in bytes; other programs' events queue there too.
func newMirror(requests *conn, family uint8, bufferSize int) (*mirror, error) {
	c, err := dialWithBuffer(bufferSize)
	if err != nil {
		return nil, err
	}
	return &mirror{requests: requests, events: c, family: family}, nil
}

// subscribe joins or leaves the multicast groups of the events.
func (m *mirror) subscribe(on bool) error {
	option := unix.NETLINK_DROP_MEMBERSHIP
	if on {
		option = unix.NETLINK_ADD_MEMBERSHIP
	}
	groups := []int{unix.RTNLGRP_LINK, unix.RTNLGRP_IPV4_ROUTE, unix.RTNLGRP_IPV4_IFADDR}
	if m.family == unix.AF_INET6 {
		groups = []int{unix.RTNLGRP_LINK, unix.RTNLGRP_IPV6_ROUTE}
	}
	for _, group := range groups {
		if err := unix.SetsockoptInt(m.events.FD(), unix.SOL_NETLINK, option, group); err != nil {
			return fmt.Errorf("subscribe to changes of routes: %w", err)
		}
	}
	m.subscribed = on
	return nil
}

// suspend forgets the tables and unsubscribes until the next call of current.
func (m *mirror) suspend() error {
	m.first, m.last, m.routes = 0, 0, nil
	return m.subscribe(false)
}

// current returns the routes of the tables first to last, as they are now. The result is read-only, and valid until the
// next call. sizeHint is the expected number of routes.
func (m *mirror) current(first, last, sizeHint int) ([]*kernelRoute, error) {
	if !m.subscribed {
		if err := m.subscribe(true); err != nil {
			return nil, err
		}
	}
	if m.first != first || m.last != last || !time.Now().Before(m.expires) {
		m.routes = nil
	}
	m.readEvents()
	if m.routes != nil {
		return m.routes, nil
	}
	m.first, m.last, m.expires = first, last, time.Now().Add(mirrorMaxAge)
	routes, err := m.requests.sortedRoutes(m.family, first, last, 0, sizeHint) // 0: of any protocol
	if err != nil {
		return nil, err
	}
	m.routes = routes
	return routes, nil
}

// readEvents processes all queued events. Events from before a read of the tables may arrive after it. That is harmless,
// because the events come in order: after the last one for a route, the copy has that route as it was read.
func (m *mirror) readEvents() {
	take := func(h netlink.Header, b []byte) error {
		m.applyEvent(h, b)
		return nil
	}
	for {
		switch err := m.events.ReceiveQueued(take); {
		case errors.Is(err, netlink.ErrNothingQueued):
			return
		case errors.Is(err, unix.ENOBUFS):
			m.routes = nil
		case err != nil:
			m.routes = nil
			return
		}
	}
}

// applyEvent processes one event. Routes vanish without an event when their device or its last address goes, so any
// change to such a device invalidates the copy.
func (m *mirror) applyEvent(h netlink.Header, b []byte) {
	switch h.Type {
	case unix.RTM_NEWLINK, unix.RTM_DELLINK, unix.RTM_NEWADDR, unix.RTM_DELADDR:
		if len(b) < unix.SizeofIfAddrmsg {
			return
		}
		index := int(asU32(b[4:])) // the same offset in struct ifinfomsg and struct ifaddrmsg
		if slices.ContainsFunc(m.routes, func(e *kernelRoute) bool { return e.oif == index }) {
			m.routes = nil
		}
	case unix.RTM_NEWROUTE, unix.RTM_DELROUTE:
		if m.routes == nil || len(b) < unix.SizeofRtMsg || b[0] != m.family {
			return
		}
		if e := decodeRoute(b); m.first <= e.table && e.table <= m.last {
			m.applyRouteEvent(&e, h)
		}
	}
}

// applyRouteEvent processes the event of a route that was added or deleted.
func (m *mirror) applyRouteEvent(e *kernelRoute, h netlink.Header) {
	at, exists := slices.BinarySearchFunc(m.routes, e.key, func(e *kernelRoute, k key) int { return e.key.compare(k) })
	several := exists && at+1 < len(m.routes) && m.routes[at+1].key == e.key
	replaces := h.Flags&unix.NLM_F_REPLACE != 0
	hasTOS := !e.noTOS || (exists && !m.routes[at].noTOS)
	switch {
	case several || hasTOS:
		// The key has several routes, or may have: a route with a TOS (!noTOS) can exist beside one without. Only the kernel
		// knows their order, so read the routes again.
		m.routes = nil
	case h.Type == unix.RTM_DELROUTE && exists:
		m.routes = slices.Delete(m.routes, at, at+1)
	case h.Type == unix.RTM_DELROUTE: // the copy already lacks the route
	case !exists:
		m.routes = slices.Insert(m.routes, at, e)
	case replaces:
		m.routes[at] = e
	default:
		m.routes = nil // a second route with this key, or a repeated event
	}
}
