package layer2

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"net/netip"

	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/sockfilter"
)

// Acknowledgement is the header of a TCP segment with the ACK flag that has arrived on an interface.
type Acknowledgement struct {
	Index    int // of the interface
	From, To netip.AddrPort
	Seq, Ack uint32
}

// TCPSampler is a packet socket that collects as many arriving TCP headers as its buffer holds. They show whether partners'
// traffic flows (see TCPProgress). The socket also sees the packets that take the BPF fast path. While it is open, the kernel
// runs its filter for every arriving packet of the host.
type TCPSampler struct{ socket int }

// sampleSize holds the longest IPv4 header, and a TCP header without options.
const sampleSize = 80

// SampleTCP opens a TCPSampler of the segments to the prefixes, which are of one address family.
func (h *Host) SampleTCP(to ...netip.Prefix) (*TCPSampler, error) {
	s := &TCPSampler{-1}
	err := h.InNamespace(func() (err error) {
		// The socket has no protocol at first, so that it gets no packet before it has its filter.
		if s.socket, err = unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0); err != nil {
			return err
		}
		return errors.Join(
			sockfilter.Attach(s.socket, tcpTo(to)),
			unix.SetsockoptInt(s.socket, unix.SOL_PACKET, unix.PACKET_IGNORE_OUTGOING, 1),
			unix.Bind(s.socket, &unix.SockaddrLinklayer{Protocol: networkOrder(unix.ETH_P_ALL)}))
	})
	if err != nil {
		s.Close()
		return nil, fmt.Errorf("sample TCP to %v: %w", to, err)
	}
	return s, nil
}

// tcpTo returns a classic BPF filter that accepts the TCP packets to the prefixes.
func tcpTo(prefixes []netip.Prefix) (filter []bpf.Instruction) {
	const etherType = 0xfffff000 // SKF_AD_PROTOCOL
	// A packet matches a prefix if, for each word, the 32 bits at offset equal value under mask. The words test the EtherType,
	// the IP header's protocol field, and the destination address. Offsets count from the IP header. IPv4's word at 6 has the
	// fragment offset, the TTL and the protocol. IPv6's word at 4 has the payload length, the next header and the hop limit.
	type word struct{ offset, mask, value uint32 }
	for _, prefix := range prefixes {
		words := []word{{etherType, 0xffff, unix.ETH_P_IP}, {6, 0x1fff00ff, unix.IPPROTO_TCP}} // a later fragment has no TCP header
		destination := 16                                                                      // offset in the header
		if prefix.Addr().Is6() {
			words = []word{{etherType, 0xffff, unix.ETH_P_IPV6}, {4, 0xff00, unix.IPPROTO_TCP << 8}}
			destination = 24
		}
		addr := prefix.Masked().Addr().AsSlice()
		for i := 0; 8*i < prefix.Bits(); i += 4 {
			mask := uint32(math.MaxUint32) << max(0, 8*i+32-prefix.Bits())
			words = append(words, word{uint32(destination + i), mask, binary.BigEndian.Uint32(addr[i:])})
		}
		for i, w := range words {
			toNextPrefix := uint8(3*(len(words)-1-i) + 1) // skip three instructions for each later word, and the accept
			filter = append(filter,
				bpf.LoadAbsolute{Off: w.offset, Size: 4},
				bpf.ALUOpConstant{Op: bpf.ALUOpAnd, Val: w.mask},
				bpf.JumpIf{Cond: bpf.JumpEqual, Val: w.value, SkipFalse: toNextPrefix})
		}
		filter = append(filter, bpf.RetConstant{Val: sampleSize}) // accept that many bytes
	}
	return append(filter, bpf.RetConstant{Val: 0}) // no prefix matched: drop
}

// Close closes the socket. That blocks for an RCU grace period.
func (s *TCPSampler) Close() { _ = unix.Close(s.socket) }

// Read returns the ACKs to this host that are waiting in the socket. It reads at most readLimit packets. It does not wait.
func (s *TCPSampler) Read() (all []Acknowledgement) {
	var b [sampleSize]byte
	for range readLimit {
		n, from, err := unix.Recvfrom(s.socket, b[:], 0)
		if err != nil {
			break
		}
		source, destination, tcpOffset := b[12:16], b[16:20], int(b[0]&0xf)*4
		if b[0]>>4 == 6 {
			source, destination, tcpOffset = b[8:24], b[24:40], 40
		}
		const ack, reset = 0x10, 0x04
		tcp := b[tcpOffset:]
		link, is := from.(*unix.SockaddrLinklayer)
		isForThisHost := is && link.Pkttype == unix.PACKET_HOST
		if isForThisHost && n >= tcpOffset+20 && tcp[13]&(ack|reset) == ack {
			all = append(all, Acknowledgement{
				Index: link.Ifindex, From: addrPort(source, tcp), To: addrPort(destination, tcp[2:]),
				Seq: binary.BigEndian.Uint32(tcp[4:]), Ack: binary.BigEndian.Uint32(tcp[8:]),
			})
		}
	}
	return all
}

func addrPort(addr, port []byte) netip.AddrPort {
	a, _ := netip.AddrFromSlice(addr)
	return netip.AddrPortFrom(a, binary.BigEndian.Uint16(port))
}
