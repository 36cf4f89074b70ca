package layer2

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"time"

	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/echo"
	"github.com/sallyport/sallyport/internal/uplink"
)

// UnansweredPings tests whether a router delivers packets for some egress IPs to this host. It pings the router from each of
// the sources, which need not be addresses of this host, and returns those whose reply has not arrived within the timeout.
func (h *Host) UnansweredPings(router uplink.Hop, sources []netip.Addr, timeout time.Duration) ([]netip.Addr, error) {
	// The filter passes ICMP echo replies. Their type is 0 in IPv4, and 129 in IPv6. The offsets count from the start of the
	// frame, which has a 14-byte Ethernet header. The IPv4 header is assumed to have no options, and so 20 bytes.
	const ipv4Protocol, echoReply6 = 14 + 9, 129
	etherType := unix.ETH_P_IP
	program := slices.Concat(requireByte(ipv4Protocol, unix.IPPROTO_ICMP), requireByte(14+20, 0))
	if router.Router.Is6() {
		etherType = unix.ETH_P_IPV6
		program = slices.Concat(requireByte(ipv6Next, unix.IPPROTO_ICMPV6), requireByte(ndpType, echoReply6))
	}
	// Ignore frames for another MAC. A switch floods the replies to a dead holder's MAC, and many virtual NICs do not filter
	// them.
	program = append(program,
		bpf.LoadExtension{Num: bpf.ExtType},
		bpf.JumpIf{Cond: bpf.JumpEqual, Val: unix.PACKET_OTHERHOST, SkipTrue: 1},
		bpf.RetConstant{Val: frameSize},
		bpf.RetConstant{},
	)
	replies, err := h.listenFrames(0, etherType, program) // on all interfaces, because another gateway may relay a reply
	if err != nil {
		return nil, fmt.Errorf("listen for the replies of %s: %w", router.Router, err)
	}
	defer replies.Close()
	nonce := rand.Text()
	payload := func(source netip.Addr) []byte { return append([]byte(nonce), source.AsSlice()...) }
	for _, source := range sources {
		if err := h.InNamespace(func() error { return pingFrom(source, router, payload(source)) }); err != nil {
			return nil, fmt.Errorf("ping %s from %s: %w", router.Router, source, err)
		}
	}
	waiting := slices.Clone(sources)
	err = replies.SetReadDeadline(time.Now().Add(timeout))
	for err == nil && len(waiting) > 0 {
		var frame [frameSize]byte
		_, _, err = replies.ReadFrom(frame[:])
		waiting = slices.DeleteFunc(waiting, func(source netip.Addr) bool { return bytes.Contains(frame[:], payload(source)) })
	}
	if errors.Is(err, os.ErrDeadlineExceeded) {
		err = nil
	}
	return waiting, err
}

// pingFrom sends one echo request. IP_TRANSPARENT allows a source that is not a local address.
func pingFrom(source netip.Addr, router uplink.Hop, payload []byte) error {
	request := echo.Request{To: router.Router, Data: payload}.Marshal()
	send := func(protocol, level, transparent int, from []byte, to unix.Sockaddr) error {
		socket, err := unix.Socket(int(FamilyOf(source).Number), unix.SOCK_RAW|unix.SOCK_CLOEXEC, protocol)
		if err != nil {
			return err
		}
		defer unix.Close(socket)
		setHighPriority(socket)
		optionErr := unix.SetsockoptInt(socket, level, transparent, 1)
		return errors.Join(optionErr, unix.Sendmsg(socket, request, from, to, unix.MSG_DONTWAIT))
	}
	if source.Is6() {
		from := unix.PktInfo6(&unix.Inet6Pktinfo{Addr: source.As16(), Ifindex: uint32(router.Index)})
		to := &unix.SockaddrInet6{Addr: router.Router.As16(), ZoneId: uint32(router.Index)}
		return send(unix.IPPROTO_ICMPV6, unix.IPPROTO_IPV6, unix.IPV6_TRANSPARENT, from, to)
	}
	from := unix.PktInfo4(&unix.Inet4Pktinfo{Spec_dst: source.As4(), Ifindex: int32(router.Index)})
	return send(unix.IPPROTO_ICMP, unix.IPPROTO_IP, unix.IP_TRANSPARENT, from, &unix.SockaddrInet4{Addr: router.Router.As4()})
}
