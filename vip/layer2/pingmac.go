package layer2

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"golang.org/x/net/bpf"
	"golang.org/x/net/ipv4"
	"golang.org/x/net/ipv6"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/checksum"
	"github.com/sallyport/sallyport/internal/echo"
	"github.com/sallyport/sallyport/vip"
)

var errNoPingSource = errors.New("this host has no address from which to ping")

// answersPing reports whether the host that c names answers a ping to its address. Some hosts ignore unicast ARP, and no
// switch answers a ping from its cache. The frames bypass this host's IP stack, which may have the address too.
func (h *Host) answersPing(ctx context.Context, v vip.VIP, c Conflict) (bool, error) {
	addrs, err := h.InterfaceAddrs(v)
	i := slices.IndexFunc(addrs, func(e InterfaceAddr) bool { return e.Addr == c.Addr && e.Interface == c.Interface })
	if i < 0 {
		return false, err
	}
	e := addrs[i]
	ping := h.pingFrame(e, c.MAC)
	if ping == nil {
		return false, errNoPingSource
	}
	etherType, program := echoRepliesFrom(e.Addr)
	replies, err := h.listenFrames(e.Index, etherType, program)
	if err != nil {
		return false, fmt.Errorf("ping %s: %w", e.Addr, err)
	}
	defer replies.Close()
	frame := make([]byte, frameSize)
	for try := 0; try < echoTries && ctx.Err() == nil; try++ {
		if err := h.Send(e.Index, ping); err != nil {
			return false, fmt.Errorf("ping %s: %w", e.Addr, err)
		}
		_ = replies.SetReadDeadline(time.Now().Add(echoTimeout))
		if _, _, err := replies.ReadFrom(frame); err == nil && bytes.Equal(frame[6:12], c.MAC) {
			return true, nil
		}
	}
	return false, nil
}

// echoRepliesFrom returns the EtherType and the socket filter for the echo replies from an address.
func echoRepliesFrom(addr netip.Addr) (etherType int, program []bpf.Instruction) {
	expect := func(offset, size int, value uint32) {
		program = append(program,
			bpf.LoadAbsolute{Off: uint32(offset), Size: size},
			bpf.JumpIf{Cond: bpf.JumpEqual, Val: value, SkipTrue: 1},
			bpf.RetConstant{Val: 0})
	}
	const ipv4Protocol, ipv4Source, icmpType = 23, 26, 34 // offsets in the frame
	source := ipv4Source
	if addr.Is4() {
		etherType = unix.ETH_P_IP
		expect(ipv4Protocol, 1, unix.IPPROTO_ICMP)
		expect(icmpType, 1, uint32(ipv4.ICMPTypeEchoReply))
	} else {
		etherType = unix.ETH_P_IPV6
		source = ipv6Source
		expect(ipv6Next, 1, unix.IPPROTO_ICMPV6)
		expect(ndpType, 1, uint32(ipv6.ICMPTypeEchoReply))
	}
	for b, i := addr.AsSlice(), 0; i < len(b); i += 4 {
		expect(source+i, 4, binary.BigEndian.Uint32(b[i:]))
	}
	return etherType, append(program, bpf.RetConstant{Val: frameSize})
}

// pingFrame returns a ping to e.Addr at a MAC, or nil if this host has no source address for it. A host that has given the
// address up does not forward the ping, because it has a TTL of 1 or a link-local source.
func (h *Host) pingFrame(e InterfaceAddr, to net.HardwareAddr) []byte {
	request := echo.Request{To: e.Addr}.Marshal()
	if e.Addr.Is6() {
		from := h.linkLocal(e)
		if !from.IsValid() {
			return nil
		}
		clear(request[2:4]) // the checksum, which frame computes
		return icmpv6{from: from, to: e.Addr, body: request}.frame(to)
	}
	from := h.addressInSubnet(e)
	if from.IsUnspecified() {
		return nil
	}
	const headerSize, ttl = 20, 1
	header := slices.Concat(
		[]byte{4<<4 | headerSize/4, 0, 0, byte(headerSize + len(request)), 0, 0, 0, 0, ttl, unix.IPPROTO_ICMP, 0, 0},
		from.AsSlice(), e.Addr.AsSlice(),
	)
	binary.BigEndian.PutUint16(header[10:], checksum.Of(header))
	return slices.Concat(to, e.MAC, binary.BigEndian.AppendUint16(nil, unix.ETH_P_IP), header, request)
}
