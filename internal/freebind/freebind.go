// Package freebind listens at an address that the host does not have yet.
package freebind

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"syscall"

	"golang.org/x/sys/unix"
)

// Listen listens for TCP connections.
func Listen(ctx context.Context, at netip.AddrPort) (net.Listener, error) {
	free := net.ListenConfig{Control: func(network, _ string, c syscall.RawConn) (err error) {
		level, option := unix.IPPROTO_IP, unix.IP_FREEBIND
		if network == "tcp6" {
			level, option = unix.IPPROTO_IPV6, unix.IPV6_FREEBIND
		}
		controlErr := c.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), level, option, 1) })
		return errors.Join(controlErr, err)
	}}
	// Go listens with MPTCP by default. An MPTCP socket lacks TCP_SAVE_SYN, which package holderapi sets on this listener.
	free.SetMultipathTCP(false)
	return free.Listen(ctx, "tcp", at.String())
}
