package gossip

import (
	"net"

	"golang.org/x/sys/unix"
)

// interactive is TC_PRIO_INTERACTIVE: the first band of pfifo_fast, and the highest priority that needs no capability.
const interactive = 6

// setSocketPriority lets the socket's datagrams overtake the pods' traffic in this host's queues. Otherwise an upload that fills
// the link delays heartbeats for longer than a lease. Gossip also works without the priority, so errors are ignored.
//
// The datagrams get no DSCP, because a network may drop a class that it does not expect from hosts (RFC 4594, section 3.2).
func setSocketPriority(udp *net.UDPConn) {
	raw, err := udp.SyscallConn()
	if err != nil {
		return
	}
	_ = raw.Control(func(fd uintptr) { _ = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_PRIORITY, interactive) })
}
