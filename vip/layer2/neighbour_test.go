package layer2

import (
	"bytes"
	"encoding/binary"
	"net"
	"net/netip"
	"testing"

	"golang.org/x/sys/unix"
)

// ethernet is the frame that a message becomes, to all.
func inEthernetFrame(m message, mac net.HardwareAddr) []byte {
	if f, is := m.(arpFrame); is {
		return f
	}
	icmp := m.(icmpv6)
	b := append(append(bytes.Clone(broadcast), mac...), 0x86, 0xdd, 0x60, 0, 0, 0)
	b = append(binary.BigEndian.AppendUint16(b, uint16(len(icmp.body))), unix.IPPROTO_ICMPV6, 255)
	return append(append(append(b, icmp.from.AsSlice()...), icmp.to.AsSlice()...), icmp.body...)
}

func FuzzWhatHostsSay(f *testing.F) {
	mac := net.HardwareAddr{2, 0, 0, 0, 0, 1}
	for _, a := range []netip.Addr{addr, netip.MustParseAddr("2001:db8:2::10")} {
		for _, m := range neighbourProtocolOf(a).announcement(InterfaceAddr{Addr: a, MAC: mac}) {
			f.Add(inEthernetFrame(m, mac))
			f.Add(inEthernetFrame(m, mac)[:41])
		}
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		for _, s := range []neighbourProtocol{arp{}, ndp{}} {
			c, ok := s.parse(b)
			if !ok {
				continue
			}
			for _, m := range s.announcement(InterfaceAddr{Addr: c.addr, MAC: c.mac}) {
				if again, ok := s.parse(inEthernetFrame(m, c.mac)); !ok || again.addr != c.addr || !bytes.Equal(again.mac, c.mac) {
					t.Fatalf("%+v written and read again is %+v", c, again)
				}
			}
		}
	})
}
