package layer2

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/netlink/listwatch"
	"github.com/sallyport/sallyport/internal/sockfilter"
)

// This file sends ARP requests and neighbour solicitations, and receives the answers. A gateway uses them to check that its
// next hops are alive and answer the VIP.

// Solicit sends an ordinary ARP request or neighbour solicitation for a neighbour. Its source, from, is an address of this
// host, which the neighbour learns even if it ignores announcements (RFC 826; RFC 4861, section 7.2.3). If from is the zero
// Addr, ARP uses 0.0.0.0, and the kernel chooses for IPv6. An ARP request goes to dstMAC, or is broadcast if that is nil.
func (h *Host) Solicit(index int, from, neighbour netip.Addr, dstMAC net.HardwareAddr) error {
	// Read the MAC each time: the neighbour learns it, and an outdated one would misdirect the neighbour's packets.
	link, err := h.links.LinkByIndex(index)
	if err != nil {
		return err
	}
	ownMAC := link.Attrs().HardwareAddr
	if neighbour.Is6() {
		return icmpv6{
			from: from, to: solicitedNode(neighbour), body: ndpBody(solicitation, 0, neighbour, sourceMAC, ownMAC),
		}.send(h, index)
	}
	frame := ARP(Request, ownMAC, from, nil, neighbour)
	copy(frame, dstMAC)
	return arpFrame(frame).send(h, index)
}

// ResolvesNeighbours returns an interface's name, and whether it is up and finds its neighbours by ARP and neighbour discovery
// over Ethernet.
func (h *Host) ResolvesNeighbours(index int) (name string, resolves bool) {
	link, err := h.links.LinkByIndex(index)
	if err != nil {
		return "", false
	}
	a := link.Attrs()
	return a.Name, faultOf(a) == "" && a.EncapType == "ether" && a.RawFlags&unix.IFF_NOARP == 0
}

// StaticNeighbours returns the addresses on an interface that have a static neighbour entry, with their MACs. The kernel sends
// no ARP or NDP requests for those.
func (h *Host) StaticNeighbours(index int) (map[netip.Addr]net.HardwareAddr, error) {
	all, err := listwatch.RetryDump(func() ([]netlink.Neigh, error) { return h.links.NeighList(index, netlink.FAMILY_ALL) })
	if err != nil {
		return nil, fmt.Errorf("list neighbours: %w", err)
	}
	macs := map[netip.Addr]net.HardwareAddr{}
	for _, n := range all {
		if addr, ok := netip.AddrFromSlice(n.IP); ok && n.State&(unix.NUD_PERMANENT|unix.NUD_NOARP) != 0 {
			macs[addr.Unmap()] = n.HardwareAddr
		}
	}
	return macs, nil
}

// Answer is a neighbour's ARP reply or solicited advertisement.
type Answer struct {
	Index    int // of the interface
	From, To netip.Addr
	MAC      net.HardwareAddr // of the neighbour; ARP only
}

// AnswerListener collects the answers that reach this host on any interface.
type AnswerListener struct {
	arp int
	ndp int // -1 on a host without IPv6
}

// ListenAnswers opens the sockets. They are bound to no interface, so they outlast an interface that is recreated.
func (h *Host) ListenAnswers() (*AnswerListener, error) {
	a := &AnswerListener{arp: -1, ndp: -1}
	if err := h.InNamespace(a.open); err != nil {
		a.Close()
		return nil, fmt.Errorf("listen for the answers of next hops: %w", err)
	}
	return a, nil
}

func (a *AnswerListener) open() (err error) {
	const flags = unix.SOCK_CLOEXEC | unix.SOCK_NONBLOCK
	if a.arp, err = unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|flags, int(networkOrder(unix.ETH_P_ARP))); err != nil {
		return err
	}
	onlyReplies := []bpf.Instruction{ // the requests of a large network would fill the socket's buffer
		bpf.LoadAbsolute{Off: 6, Size: 2}, // the ARP operation
		bpf.JumpIf{Cond: bpf.JumpEqual, Val: Reply, SkipFalse: 1},
		bpf.RetConstant{Val: frameSize},
		bpf.RetConstant{Val: 0},
	}
	if err := sockfilter.Attach(a.arp, onlyReplies); err != nil {
		return err
	}
	// NDP uses a raw ICMPv6 socket, because a packet socket would have to look at every IPv6 packet that the host forwards.
	a.ndp, err = unix.Socket(unix.AF_INET6, unix.SOCK_RAW|flags, unix.IPPROTO_ICMPV6)
	if errors.Is(err, unix.EAFNOSUPPORT) {
		return nil
	}
	if err != nil {
		return err
	}
	const hopLimit = 0xfff00000 + 7       // SKF_NET_OFF, plus the hop limit's offset in the IPv6 header
	onlyFromTheLink := []bpf.Instruction{ // RFC 4861, section 7.1.2
		bpf.LoadAbsolute{Off: hopLimit, Size: 1},
		bpf.JumpIf{Cond: bpf.JumpEqual, Val: 255, SkipFalse: 1},
		bpf.RetConstant{Val: math.MaxUint32},
		bpf.RetConstant{Val: 0},
	}
	return errors.Join(
		acceptICMPv6(a.ndp, advertisement),
		unix.SetsockoptInt(a.ndp, unix.IPPROTO_IPV6, unix.IPV6_RECVPKTINFO, 1),
		sockfilter.Attach(a.ndp, onlyFromTheLink))
}

// Close closes the sockets.
func (a *AnswerListener) Close() {
	_ = unix.Close(a.arp)
	_ = unix.Close(a.ndp)
}

// readLimit is the most packets that one Read takes from each socket, so that it returns even during a flood.
const readLimit = 1024

// Read returns the answers that have arrived since the last call. It does not wait.
func (a *AnswerListener) Read() []Answer { return append(a.readARP(), a.readNDP()...) }

func (a *AnswerListener) readARP() (answers []Answer) {
	var b [frameSize]byte
	for range readLimit {
		n, from, err := unix.Recvfrom(a.arp, b[:], 0)
		if err != nil {
			break
		}
		link, is := from.(*unix.SockaddrLinklayer)
		// b is the ARP packet without its Ethernet header (RFC 826): the sender's MAC is at 8, its IP at 14, and the target's
		// IP at 24.
		isForThisHost := is && link.Pkttype != unix.PACKET_OTHERHOST
		isIPv4OverEthernet := n >= 28 && binary.BigEndian.Uint16(b[2:]) == unix.ETH_P_IP && b[4] == 6
		if isForThisHost && isIPv4OverEthernet {
			answers = append(answers, Answer{
				Index: link.Ifindex, MAC: slices.Clone(b[8:14]), From: netip.AddrFrom4([4]byte(b[14:])), To: netip.AddrFrom4([4]byte(b[24:])),
			})
		}
	}
	return answers
}

func (a *AnswerListener) readNDP() (answers []Answer) {
	var b, control [frameSize]byte
	for range readLimit {
		n, controlSize, _, _, err := unix.Recvmsg(a.ndp, b[:], control[:], 0)
		if err != nil {
			break
		}
		messages, _ := unix.ParseSocketControlMessage(control[:controlSize])
		// b is the advertisement, with its flags at 4 and its target at 8. The control message is an in6_pktinfo: the packet's
		// destination address, then the interface's index.
		isSolicited := n >= 24 && b[0] == advertisement && b[4]&solicited != 0
		hasPacketInfo := len(messages) == 1 && len(messages[0].Data) >= unix.SizeofInet6Pktinfo
		if isSolicited && hasPacketInfo {
			info := messages[0].Data
			answers = append(answers, Answer{
				Index: int(binary.NativeEndian.Uint32(info[16:])),
				From:  netip.AddrFrom16([16]byte(b[8:])), To: netip.AddrFrom16([16]byte(info)),
			})
		}
	}
	return answers
}
