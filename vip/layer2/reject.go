package layer2

import (
	"errors"
	"net"
	"net/netip"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/uplink"
)

// traceroutePort is reserved for datagrams that a router is meant to reject.
const traceroutePort = 33434

// ElicitsICMPError sends a router an empty datagram from an address of this host, and reports whether an ICMP error comes back.
// Such an error proves that packets pass in both directions, even if the router filters pings. A failed ARP request cannot be
// mistaken for it: the kernel reports that failure only to a socket with IP_RECVERR, which this one lacks.
func (h *Host) ElicitsICMPError(router uplink.Hop, source netip.Addr, timeout time.Duration) bool {
	dialer := net.Dialer{
		LocalAddr: &net.UDPAddr{IP: source.AsSlice()},
		Control: func(_, _ string, c syscall.RawConn) (err error) {
			controlErr := c.Control(func(fd uintptr) {
				err = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_BINDTOIFINDEX, router.Index)
			})
			return errors.Join(controlErr, err)
		},
	}
	var conn net.Conn
	if h.InNamespace(func() (err error) {
		conn, err = dialer.Dial("udp", netip.AddrPortFrom(router.Router, traceroutePort).String())
		return err
	}) != nil {
		return false
	}
	defer conn.Close()
	if _, err := conn.Write(nil); err != nil {
		return false
	}
	_ = conn.SetReadDeadline(time.Now().Add(timeout))
	_, err := conn.Read(make([]byte, 1))
	return errors.Is(err, unix.ECONNREFUSED) || errors.Is(err, unix.EHOSTUNREACH) || errors.Is(err, unix.EACCES)
}
