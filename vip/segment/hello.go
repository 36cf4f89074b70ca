package segment

import (
	"encoding/binary"
	"fmt"
	"net"

	"golang.org/x/sys/unix"
)

// helloType is an EtherType for local use (IEEE 802), in network byte order.
var helloType = binary.NativeEndian.Uint16([]byte{0x88, 0xb5})

// Hello lets the gateways find out whether the segment, the VXLAN network between them, really connects them, before a failover
// depends on it. Each gateway multicasts an empty Ethernet frame, a greeting, and notes whose greetings arrive.
type Hello struct{ socket int }

// OpenHello returns a Hello that keeps the greetings that arrive from now on.
func OpenHello() (*Hello, error) {
	socket, err := unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, int(helloType))
	if err != nil {
		return nil, fmt.Errorf("open a packet socket (needs CAP_NET_RAW): %w", err)
	}
	return &Hello{socket}, nil
}

// Close closes the socket.
func (h *Hello) Close() error { return unix.Close(h.socket) }

// Exchange greets the other gateways, and returns the MACs of those whose greetings have arrived since the previous Exchange.
func (h *Hello) Exchange(d Device) (heard []net.HardwareAddr, err error) {
	frame := make([]byte, 46) // the smallest that Ethernet has
	to := &unix.SockaddrLinklayer{Protocol: helloType, Ifindex: d.Index, Halen: uint8(len(AllGateways))}
	copy(to.Addr[:], AllGateways)
	if err = unix.Sendto(h.socket, frame, 0, to); err != nil {
		err = fmt.Errorf("greet the gateways on the segment: %w", err)
	}
	// The socket receives this EtherType on every interface. Without a limit, any host could keep Exchange from returning by
	// flooding such frames.
	const maxFramesPerCall = 256
	for range maxFramesPerCall {
		_, sender, recvErr := unix.Recvfrom(h.socket, frame, 0)
		if recvErr != nil {
			break // the socket does not block, so an error normally means that it is empty
		}
		if from, is := sender.(*unix.SockaddrLinklayer); is && from.Ifindex == d.Index {
			heard = append(heard, from.Addr[:6])
		}
	}
	return heard, err
}
