package gossip

import (
	"net"

	"golang.org/x/sys/unix"
)

const (
	// networkControl is the DSCP CS6 (RFC 4594, section 3.2) in the place that it has in a TOS byte.
	networkControl = 48 << 2
	// interactive is TC_PRIO_INTERACTIVE: the first band of pfifo_fast, and the highest priority that needs no capability.
	interactive = 6
)

// expedite lets the socket's datagrams overtake the pods' traffic in the queues of hosts and switches. Otherwise an
// upload that fills the link delays heartbeats for longer than a lease. Gossip also works unmarked, so errors are ignored.
func expedite(udp *net.UDPConn) {
	raw, err := udp.SyscallConn()
	if err != nil {
		return
	}
	_ = raw.Control(func(fd uintptr) {
		_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_TOS, networkControl)
		_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_IPV6, unix.IPV6_TCLASS, networkControl)
		_ = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_PRIORITY, interactive) // last, because IP_TOS resets it
	})
}
