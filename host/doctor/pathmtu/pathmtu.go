// Package pathmtu measures the path MTU to an address and back, by pings.
package pathmtu

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"slices"
	"time"

	"golang.org/x/net/bpf"
	netipv4 "golang.org/x/net/ipv4"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/echo"
	"github.com/sallyport/sallyport/internal/inet"
)

const (
	tries        = 3
	replyTimeout = 400 * time.Millisecond
	// copies is how many pings of the largest size each try sends before a path counts as too narrow for it.
	copies = 10
	// sendTimeout limits all sends of one probe. A send blocks while a stalled interface holds the earlier packets.
	sendTimeout = 10 * time.Second
)

// family has the details of a ping in IPv4 (RFC 792) or in IPv6 (RFC 4443).
type family struct {
	network, any string // the arguments of net.ListenPacket
	header       int    // the size of the IP header
	sourceEnd    uint32 // where the source address ends in that header
	// level and options are the socket options that forbid fragmentation and ignore the cached path MTU. A packet larger than
	// the interface's MTU then fails with EMSGSIZE.
	level   int
	options map[int]int
}

var (
	ipv4 = family{network: "ip4:icmp", any: "0.0.0.0", header: 20, sourceEnd: 16,
		level: unix.IPPROTO_IP, options: map[int]int{unix.IP_MTU_DISCOVER: unix.IP_PMTUDISC_PROBE}}
	ipv6 = family{network: "ip6:ipv6-icmp", any: "::", header: 40, sourceEnd: 24,
		level: unix.IPPROTO_IPV6, options: map[int]int{unix.IPV6_MTU_DISCOVER: unix.IPV6_PMTUDISC_PROBE, unix.IPV6_DONTFRAG: 1}}
)

// Largest returns the largest of the sizes for which an echo came back, or 0 if none did. The sizes are those of whole,
// unfragmented IP packets, and the largest must come first. It needs CAP_NET_RAW.
func Largest(ctx context.Context, to netip.Addr, sizes ...int) (int, error) {
	f := ipv4
	if to.Is6() {
		f = ipv6
	}
	conn, err := net.ListenPacket(f.network, f.any)
	if err != nil {
		return 0, fmt.Errorf("open a socket for pings: %w", err)
	}
	defer conn.Close()
	raw, err := conn.(*net.IPConn).SyscallConn()
	if err != nil {
		return 0, fmt.Errorf("open a socket for pings: %w", err)
	}
	var optionErr error
	err = raw.Control(func(fd uintptr) {
		for option, value := range f.options {
			optionErr = errors.Join(optionErr, unix.SetsockoptInt(int(fd), f.level, option, value))
		}
	})
	if err = errors.Join(err, optionErr); err != nil {
		return 0, fmt.Errorf("set Don't Fragment on pings: %w", err)
	}
	if err := errors.Join(f.receiveOnlyFrom(conn, to), conn.SetWriteDeadline(time.Now().Add(sendTimeout))); err != nil {
		return 0, fmt.Errorf("set up a socket for pings: %w", err)
	}
	// Try the largest size alone, because it usually passes; then all others at once.
	if echoed, err := f.try(ctx, conn, to, sizes[:1]); echoed > 0 || err != nil {
		return echoed, err
	}
	smaller, err := f.try(ctx, conn, to, sizes[1:])
	if smaller == 0 {
		return 0, err
	}
	// A smaller size came back, but that does not prove that the largest is too large. The path may have been down until now,
	// as during a failover, or may lose pings of any size. So try the largest again, with many copies.
	echoed, err := f.try(ctx, conn, to, slices.Repeat(sizes[:1], copies))
	return max(echoed, smaller), err
}

// try repeats ping until an echo comes back, or the tries are used up.
func (f family) try(ctx context.Context, conn net.PacketConn, to netip.Addr, sizes []int) (int, error) {
	for range tries {
		if ctx.Err() != nil {
			return 0, context.Cause(ctx)
		}
		if echoed, err := f.ping(conn, to, uint16(rand.Uint32()), sizes); echoed > 0 || err != nil {
			return echoed, err
		}
	}
	return 0, nil
}

// receiveOnlyFrom filters by the last four bytes of the source address. A raw socket gets all of the host's ICMP
// packets, so the replies to parallel probes would overflow its queue.
func (f family) receiveOnlyFrom(conn net.PacketConn, from netip.Addr) error {
	const networkHeader = 0xfff00000 // SKF_NET_OFF
	addr := from.As16()
	filter, err := bpf.Assemble([]bpf.Instruction{
		bpf.LoadAbsolute{Off: networkHeader + f.sourceEnd - 4, Size: 4},
		bpf.JumpIf{Cond: bpf.JumpEqual, Val: binary.BigEndian.Uint32(addr[12:]), SkipFalse: 1},
		bpf.RetConstant{Val: math.MaxUint32},
		bpf.RetConstant{Val: 0},
	})
	if err != nil {
		return err
	}
	return netipv4.NewPacketConn(conn).SetBPF(filter) // the socket option is the same in IPv6
}

// ping sends one echo request of each size, and returns the largest size that came back, or 0.
func (f family) ping(conn net.PacketConn, to netip.Addr, id uint16, sizes []int) (int, error) {
	largest := 0
	for _, size := range sizes {
		msg := echo.Request{To: to, ID: id, Data: make([]byte, size-f.header-echo.HeaderSize)}.Marshal()
		_, err := conn.WriteTo(msg, &net.IPAddr{IP: to.AsSlice()})
		switch {
		case errors.Is(err, unix.EMSGSIZE): // larger than the interface's MTU
		case err != nil:
			return 0, fmt.Errorf("ping %s with %d bytes: %w", to, size, err)
		default:
			largest = max(largest, size)
		}
	}
	if err := conn.SetReadDeadline(time.Now().Add(replyTimeout)); err != nil {
		return 0, err
	}
	echoed := 0
	buf := make([]byte, 1<<16)
	for echoed < largest {
		n, from, err := conn.ReadFrom(buf)
		if errors.Is(err, unix.EAGAIN) || errors.Is(err, os.ErrDeadlineExceeded) {
			break
		}
		if err != nil {
			return 0, fmt.Errorf("receive the reply from %s: %w", to, err)
		}
		if echo.IsReply(buf[:n], inet.FamilyOf(to), id) && from.String() == to.String() {
			echoed = max(echoed, n+f.header)
		}
	}
	return echoed, nil
}
