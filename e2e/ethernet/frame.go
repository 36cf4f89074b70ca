package ethernet

import (
	"encoding/binary"
	"net"
	"net/netip"
	"slices"
	"testing"

	"github.com/mdlayher/packet"
	"golang.org/x/sys/unix"
)

var broadcast = net.HardwareAddr{0xff, 0xff, 0xff, 0xff, 0xff, 0xff}

// Announcement returns a frame by which a host with the MAC claims the address: a gratuitous ARP reply, or an
// unsolicited neighbour advertisement.
func Announcement(addr netip.Addr, mac net.HardwareAddr) []byte {
	ip := addr.AsSlice()
	if addr.Is4() {
		return slices.Concat(broadcast, mac, []byte{8, 6, 0, 1, 8, 0, 6, 4, 0, 2}, mac, ip, mac, ip)
	}
	text := slices.Concat([]byte{136, 0, 0, 0, 1 << 5, 0, 0, 0}, ip, []byte{2, 1}, mac)
	return slices.Concat(broadcast, mac, []byte{0x86, 0xdd}, IPv6(addr, netip.IPv6LinkLocalAllNodes(), unix.IPPROTO_ICMPV6, 2, text))
}

// IPv6 returns a packet with the payload text. It writes the payload's checksum into text at the offset checksum.
func IPv6(from, to netip.Addr, protocol byte, checksum int, text []byte) []byte {
	ends := slices.Concat(from.AsSlice(), to.AsSlice())
	binary.BigEndian.PutUint16(text[checksum:], 0)
	sum := uint32(len(text)) + uint32(protocol)
	for _, part := range [][]byte{ends, text} {
		for i, b := range part {
			sum += uint32(b) << (8 * (1 - i%2))
		}
	}
	for sum > 0xffff {
		sum = sum>>16 + sum&0xffff
	}
	binary.BigEndian.PutUint16(text[checksum:], ^uint16(sum))
	header := binary.BigEndian.AppendUint16([]byte{0x60, 0, 0, 0}, uint16(len(text)))
	return slices.Concat(header, []byte{protocol, 255}, ends, text)
}

// Says sends a frame from the host to the segment.
func (s *Station) Says(t testing.TB, frame []byte) {
	t.Helper()
	Must(t, s.NS.Do(func() error {
		eth0, err := net.InterfaceByName("eth0")
		if err != nil {
			return err
		}
		conn, err := packet.Listen(eth0, packet.Raw, 0, nil)
		if err != nil {
			return err
		}
		defer conn.Close()
		_, err = conn.WriteTo(frame, &packet.Addr{HardwareAddr: frame[:6]})
		return err
	}))
}
