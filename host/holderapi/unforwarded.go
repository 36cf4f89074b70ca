package holderapi

import (
	"context"
	"errors"
	"net"
	"net/http"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// This file lets the holder tell an agent's request from a pod's. A masqueraded pod has its node's source address, but the node
// lowers the TTL of a packet that it forwards. A SYN with the highest TTL therefore comes from the node itself (RFC 5082). A node
// behind a router cannot give that proof, and presents a ticket instead (see Server.onlyNodes).

const highestTTL = 255

// sendHighestTTL is a net.Dialer's Control that makes the socket send with highestTTL.
func sendHighestTTL(network, _ string, socket syscall.RawConn) error {
	if network == "tcp6" {
		return setOption(socket, unix.IPPROTO_IPV6, unix.IPV6_UNICAST_HOPS, highestTTL)
	}
	return setOption(socket, unix.IPPROTO_IP, unix.IP_TTL, highestTTL)
}

// saveSYNs makes the kernel keep the headers of each connection's SYN.
func saveSYNs(listener net.Listener) error {
	socket, err := listener.(syscall.Conn).SyscallConn()
	if err != nil {
		return err
	}
	return setOption(socket, unix.IPPROTO_TCP, unix.TCP_SAVE_SYN, 1)
}

func setOption(socket syscall.RawConn, level, option, value int) error {
	var refused error
	err := socket.Control(func(fd uintptr) { refused = unix.SetsockoptInt(int(fd), level, option, value) })
	return errors.Join(err, refused)
}

type ttlKey struct{}

// withTTL is an http.Server's ConnContext that stores the TTL of the connection's SYN in the context. The TTL is 0 if the kernel
// has not kept the SYN, as with SYN cookies.
func withTTL(ctx context.Context, conn net.Conn) context.Context {
	var syn [512]byte
	if socket, err := conn.(syscall.Conn).SyscallConn(); err == nil {
		_ = socket.Control(func(fd uintptr) {
			size := uint32(len(syn))
			_, _, _ = unix.Syscall6(unix.SYS_GETSOCKOPT, fd, unix.IPPROTO_TCP, unix.TCP_SAVED_SYN, uintptr(unsafe.Pointer(&syn)), uintptr(unsafe.Pointer(&size)), 0)
		})
	}
	const ttlOffset, hopLimitOffset = 8, 7
	if syn[0]>>4 == 6 {
		return context.WithValue(ctx, ttlKey{}, int(syn[hopLimitOffset]))
	}
	return context.WithValue(ctx, ttlKey{}, int(syn[ttlOffset]))
}

// unforwarded reports whether no node or router has forwarded the request.
func unforwarded(r *http.Request) bool { return r.Context().Value(ttlKey{}) == highestTTL }
