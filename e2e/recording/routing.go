package recording

import (
	"errors"
	"fmt"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/netlink"
)

// routing is some of Sallyport's kernel routes and ip rules.
type routing struct{ Messages []message }

// ourProtocol marks them.
const ourProtocol = 83

// Offsets in struct rtmsg. struct fib_rule_hdr has the same size, and its table in the same place.
const (
	tableAt    = 4
	protocolAt = 5
	flagsAt    = 8
)

// newRouting returns the routes and ip rules that have a new shape.
func newRouting() ([]record, error) {
	s, err := netlink.Open(netlink.Config{Protocol: unix.NETLINK_ROUTE})
	if err != nil {
		return nil, err
	}
	defer s.Close()
	var found routing
	for request, creates := range map[uint16]uint16{unix.RTM_GETROUTE: unix.RTM_NEWROUTE, unix.RTM_GETRULE: unix.RTM_NEWRULE} {
		all, err := dump(s, message{Type: request, Header: make([]byte, unix.SizeofRtMsg)}, creates)
		if err != nil && !errors.Is(err, nl.ErrDumpInterrupted) { // each object stands alone
			return nil, err
		}
		for _, m := range all {
			if m, ours := asRequested(m); ours && isNew(routingShape(m)) {
				found.Messages = append(found.Messages, m)
			}
		}
	}
	if len(found.Messages) == 0 {
		return nil, nil
	}
	return []record{{Routing: &found}}, nil
}

// asRequested removes the state that the kernel has added to a route or an ip rule, and reports whether it is Sallyport's.
func asRequested(m message) (_ message, ours bool) {
	if m.Type == unix.RTM_NEWRULE {
		m.Header[flagsAt] &= unix.FIB_RULE_INVERT
		protocol := m.Attributes.get(unix.FRA_PROTOCOL)
		return m, len(protocol) == 1 && protocol[0] == ourProtocol
	}
	m.Header[flagsAt] &= unix.RTNH_F_ONLINK
	m.Attributes = m.Attributes.without(unix.RTA_CACHEINFO)
	return m, m.Header[protocolAt] == ourProtocol
}

func routingShape(m message) string {
	shape := fmt.Sprintf("%d %x %x%s", m.Type, m.Header[:tableAt], m.Header[protocolAt:], m.Attributes.lengths())
	if m.Type == unix.RTM_NEWROUTE {
		shape += parse(m.Attributes.get(unix.RTA_METRICS)).lengths() + parse(m.Attributes.get(unix.RTA_ENCAP)).lengths()
	}
	return shape
}
