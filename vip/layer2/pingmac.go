package layer2

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/checksum"
	"github.com/sallyport/sallyport/internal/echo"
	"github.com/sallyport/sallyport/vip"
)

// answersPing reports whether the host that c names answers a ping to its IPv4 address. Some hosts ignore unicast ARP, and no
// switch answers a ping from its cache. The frames bypass this host's IP stack, which may have the address too.
func (h *Host) answersPing(ctx context.Context, v vip.VIP, c Conflict) (bool, error) {
	addrs, err := h.InterfaceAddrs(v)
	i := slices.IndexFunc(addrs, func(e InterfaceAddr) bool { return e.Addr == c.Addr && e.Interface == c.Interface })
	if i < 0 || !c.Addr.Is4() {
		return false, err
	}
	e := addrs[i]
	from := h.addressInSubnet(e)
	if from.IsUnspecified() {
		return false, nil
	}
	const protocol, source, icmpType = 23, 26, 34 // offsets in the frame
	replies, err := h.listenFrames(e.Index, unix.ETH_P_IP, []bpf.Instruction{
		bpf.LoadAbsolute{Off: source, Size: 4},
		bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: binary.BigEndian.Uint32(e.Addr.AsSlice()), SkipTrue: 5},
		bpf.LoadAbsolute{Off: protocol, Size: 1},
		bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: unix.IPPROTO_ICMP, SkipTrue: 3},
		bpf.LoadAbsolute{Off: icmpType, Size: 1},
		bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: 0, SkipTrue: 1}, // an echo reply
		bpf.RetConstant{Val: frameSize},
		bpf.RetConstant{Val: 0},
	})
	if err != nil {
		return false, fmt.Errorf("ping %s: %w", e.Addr, err)
	}
	defer replies.Close()
	frame := make([]byte, frameSize)
	for try := 0; try < echoTries && ctx.Err() == nil; try++ {
		if err := h.Send(e.Index, pingFrame(e.MAC, c.MAC, from, e.Addr)); err != nil {
			return false, fmt.Errorf("ping %s: %w", e.Addr, err)
		}
		_ = replies.SetReadDeadline(time.Now().Add(echoTimeout))
		if _, _, err := replies.ReadFrom(frame); err == nil && bytes.Equal(frame[6:12], c.MAC) {
			return true, nil
		}
	}
	return false, nil
}

func pingFrame(fromMAC, toMAC net.HardwareAddr, from, to netip.Addr) []byte {
	const headerSize, ttl = 20, 1 // a host that has given the address up must not forward the ping
	request := echo.Request{To: to}.Marshal()
	header := slices.Concat(
		[]byte{4<<4 | headerSize/4, 0, 0, byte(headerSize + len(request)), 0, 0, 0, 0, ttl, unix.IPPROTO_ICMP, 0, 0},
		from.AsSlice(), to.AsSlice(),
	)
	binary.BigEndian.PutUint16(header[10:], checksum.Of(header))
	return slices.Concat(toMAC, fromMAC, binary.BigEndian.AppendUint16(nil, unix.ETH_P_IP), header, request)
}
