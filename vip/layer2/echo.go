package layer2

import (
	"context"
	"encoding/binary"
	"net"
	"net/netip"
	"time"

	"github.com/mdlayher/packet"
	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/echo"
)

const (
	echoTries   = 3
	echoTimeout = 300 * time.Millisecond
)

// Ping pings an IPv4 neighbour from an address of this host, and reports whether a reply reaches the interface with the given
// index. It listens on a packet socket, before the host's firewall, which may drop a reply to a VIP.
func (h *Host) Ping(ctx context.Context, index int, from, neighbour netip.Addr) (replied bool, err error) {
	// The filter passes the ICMP packets that neighbour sends to the pinging address, if the frame is addressed to this host's
	// MAC. The offsets are those of the IPv4 header: 9 is the protocol, 12 the source and 16 the destination.
	filter, err := bpf.Assemble([]bpf.Instruction{
		bpf.LoadAbsolute{Off: 9, Size: 1},
		bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: unix.IPPROTO_ICMP, SkipTrue: 7},
		bpf.LoadAbsolute{Off: 12, Size: 4},
		bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: binary.BigEndian.Uint32(neighbour.AsSlice()), SkipTrue: 5},
		bpf.LoadAbsolute{Off: 16, Size: 4},
		bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: binary.BigEndian.Uint32(from.AsSlice()), SkipTrue: 3},
		bpf.LoadExtension{Num: bpf.ExtType},
		bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: unix.PACKET_HOST, SkipTrue: 1},
		bpf.RetConstant{Val: frameSize},
		bpf.RetConstant{Val: 0},
	})
	if err != nil {
		return false, err
	}
	request := echo.Request{To: neighbour}.Marshal()
	source := unix.PktInfo4(&unix.Inet4Pktinfo{Ifindex: int32(index), Spec_dst: from.As4()})
	err = h.InNamespace(func() error {
		replies, err := packet.Listen(&net.Interface{Index: index}, packet.Datagram, unix.ETH_P_IP, &packet.Config{Filter: filter})
		if err != nil {
			return err
		}
		defer replies.Close()
		socket, err := unix.Socket(unix.AF_INET, unix.SOCK_RAW|unix.SOCK_CLOEXEC, unix.IPPROTO_ICMP)
		if err != nil {
			return err
		}
		defer unix.Close(socket)
		for try := 0; try < echoTries && !replied && ctx.Err() == nil; try++ {
			if err := unix.Sendmsg(socket, request, source, &unix.SockaddrInet4{Addr: neighbour.As4()}, unix.MSG_DONTWAIT); err != nil {
				return err
			}
			_ = replies.SetReadDeadline(time.Now().Add(echoTimeout))
			_, _, err := replies.ReadFrom(make([]byte, frameSize))
			replied = err == nil
		}
		return ctx.Err()
	})
	return replied, err
}
