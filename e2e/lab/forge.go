package lab

import (
	"context"
	"encoding/binary"
	"errors"
	"net"
	"net/netip"
	"slices"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/datapath/tunnel"
)

// Nobody is the UID of a user without privileges.
const Nobody = 65534

// Sender is a socket on a host of the lab, which may send with an address that the host does not have.
type Sender struct {
	Host string
	From netip.AddrPort // the zero value lets the kernel choose
	UID  int            // of the socket's user
}

// OpenAs connects the sender's socket.
func (l *Lab) OpenAs(ctx context.Context, s Sender, network string, to netip.AddrPort) (conn net.Conn, err error) {
	ns, err := l.Namespace(s.Host)
	if err != nil {
		return nil, err
	}
	dialer := net.Dialer{Control: func(_, _ string, socket syscall.RawConn) (refused error) {
		err := socket.Control(func(fd uintptr) { refused = unix.SetsockoptInt(int(fd), unix.SOL_IP, unix.IP_TRANSPARENT, 1) })
		return errors.Join(err, refused)
	}}
	if s.From.IsValid() {
		dialer.LocalAddr = map[string]net.Addr{"udp": net.UDPAddrFromAddrPort(s.From), "tcp": net.TCPAddrFromAddrPort(s.From)}[network]
	}
	err = ns.Do(func() (err error) {
		if err = unix.Setfsuid(s.UID); err == nil { // of this thread, which Do throws away
			conn, err = dialer.DialContext(ctx, network, to.String())
		}
		return err
	})
	return conn, err
}

// SendAs sends one datagram. It is no error if the sender's own host drops it.
func (l *Lab) SendAs(ctx context.Context, s Sender, to netip.AddrPort, payload []byte) error {
	conn, err := l.OpenAs(ctx, s, "udp", to)
	if err != nil {
		return err
	}
	if _, err = conn.Write(payload); errors.Is(err, unix.EPERM) {
		err = nil
	}
	return errors.Join(err, conn.Close())
}

// Tunnelled returns the payload of the tunnel packet in which a node would send an empty datagram.
func Tunnelled(from, to netip.AddrPort) []byte {
	next := map[bool]byte{false: 1, true: 2}[to.Addr().Is6()] // VXLAN-GPE's numbers for IPv4 and IPv6
	return append(binary.BigEndian.AppendUint32([]byte{0x0c, 0, 0, next}, tunnel.DefaultConfig().VNI<<8), Datagram(from, to)...)
}

// Datagram returns an IP packet with an empty UDP datagram.
func Datagram(from, to netip.AddrPort) []byte {
	const size, ttl = 8, 64
	addrs := slices.Concat(from.Addr().AsSlice(), to.Addr().AsSlice())
	udp := binary.BigEndian.AppendUint16(binary.BigEndian.AppendUint16(nil, from.Port()), to.Port())
	udp = append(udp, 0, size)
	udp = binary.BigEndian.AppendUint16(udp, internetChecksum(slices.Concat(addrs, []byte{0, unix.IPPROTO_UDP, 0, size}, udp)))
	if to.Addr().Is6() {
		return slices.Concat([]byte{0x60, 0, 0, 0, 0, size, unix.IPPROTO_UDP, ttl}, addrs, udp)
	}
	header := append([]byte{0x45, 0, 0, 20 + size, 0, 0, 0, 0, ttl, unix.IPPROTO_UDP, 0, 0}, addrs...)
	binary.BigEndian.PutUint16(header[10:], internetChecksum(header))
	return append(header, udp...)
}
