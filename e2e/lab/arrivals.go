package lab

import (
	"encoding/binary"
	"net/netip"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// Arrival is a TCP or UDP packet that has reached the partner's interface.
type Arrival struct {
	At       time.Time
	Protocol string
	From, To netip.AddrPort
	Reset    bool // a TCP segment with RST
}

// WatchPartner calls arrived, from one goroutine, for each packet before the partner's firewall sees it. stop returns after
// the last call.
func (l *Lab) WatchPartner(arrived func(Arrival)) (stop func(), err error) {
	m, err := l.machine(PartnerHost)
	if err != nil {
		return nil, err
	}
	frames, err := openFrames(m.NS, "eth0", unix.ETH_P_ALL)
	if err != nil {
		return nil, err
	}
	var reader sync.WaitGroup
	reader.Go(func() {
		readFrames(frames, func(at time.Time, frame []byte) {
			if a, is := arrivalOf(frame); is {
				a.At = at
				arrived(a)
			}
		})
	})
	return sync.OnceFunc(func() {
		_ = frames.SetReadDeadline(time.Now())
		reader.Wait()
		_ = frames.Close()
	}), nil
}

func arrivalOf(frame []byte) (a Arrival, is bool) {
	const ethernet, shortest = 14, 14 + 20 + 8
	if len(frame) < shortest || [6]byte(frame) != [6]byte(mac(0xf2, 0)) {
		return a, false
	}
	var protocol byte
	var addrs, transport []byte
	switch ip := frame[ethernet:]; binary.BigEndian.Uint16(frame[12:]) {
	case unix.ETH_P_IP:
		protocol, addrs, transport = ip[9], ip[12:20], ip[min(4*int(ip[0]&0xf), len(ip)):]
	case unix.ETH_P_IPV6:
		protocol, addrs, transport = ip[6], ip[8:40], ip[40:]
	}
	if a.Protocol = map[byte]string{unix.IPPROTO_TCP: "TCP", unix.IPPROTO_UDP: "UDP"}[protocol]; a.Protocol == "" || len(transport) < 4 {
		return a, false
	}
	a.Reset = protocol == unix.IPPROTO_TCP && len(transport) > 13 && transport[13]&4 != 0
	from, _ := netip.AddrFromSlice(addrs[:len(addrs)/2])
	to, _ := netip.AddrFromSlice(addrs[len(addrs)/2:])
	a.From = netip.AddrPortFrom(from, binary.BigEndian.Uint16(transport))
	a.To = netip.AddrPortFrom(to, binary.BigEndian.Uint16(transport[2:]))
	return a, true
}
