package lab

import (
	"bytes"
	"encoding/binary"
	"net/netip"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

// No ARP request for a routed VIP reaches the router. An ARPWatch therefore sends a ping straight to each node that has
// such a VIP as an address, whatever the route says. Only a holder's fence lets the reply out. It does this for IPv4 only.

// pingPort is the router's end of the link on which a node receives a VIP.
type pingPort struct {
	uplink
	frames *os.File
}

// pingLink returns the link on which node j receives a VIP, and the router's address there.
func (l *Lab) pingLink(vip netip.Addr, j int) (uplink, netip.Addr) {
	if l.anchored(vip) {
		return anchorLink(j), host(netip.PrefixFrom(l.SourceOf(vip, j), 24), 1)
	}
	return uplink{j, 0}, RouterAddr(j)
}

// openPings opens the links to the gateways, and listens for replies.
func (w *ARPWatch) openPings(l *Lab) error {
	w.lab = l
	for _, j := range l.Options.GatewayNodes {
		router := Router
		if l.inRack(j) {
			router = RackName(j)
		}
		m, err := l.machine(router)
		if err != nil {
			return err
		}
		u, _ := l.pingLink(w.vips[0], j)
		frames, err := openFrames(m.NS, u.port(), unix.ETH_P_IP)
		if err != nil {
			return err
		}
		w.pings = append(w.pings, pingPort{u, frames})
		w.wg.Go(func() { readFrames(frames, func(at time.Time, frame []byte) { w.hearPing(j, at, frame) }) })
	}
	return nil
}

func (w *ARPWatch) ping(vip netip.Addr, number uint16) {
	holders, _ := w.lab.Holders(vip) // it fails while a node reboots
	for _, p := range w.pings {
		if !slices.Contains(holders, p.node) {
			continue
		}
		_, from := w.lab.pingLink(vip, p.node)
		// The identifier names the node and the VIP.
		icmp := binary.BigEndian.AppendUint16([]byte{8, 0, 0, 0, byte(p.node), byte(slices.Index(w.vips, vip))}, number)
		ip := slices.Concat([]byte{0x45, 0, 0, 28, 0, 0, 0, 0, 64, unix.IPPROTO_ICMP, 0, 0}, from.AsSlice(), w.lab.SourceOf(vip, p.node).AsSlice())
		binary.BigEndian.PutUint16(icmp[2:], internetChecksum(icmp))
		binary.BigEndian.PutUint16(ip[10:], internetChecksum(ip))
		_, _ = p.frames.Write(slices.Concat([]byte(p.nodeMAC()), askerMAC, []byte{0x08, 0x00}, ip, icmp)) // while the link is down, nobody receives it
	}
}

// hearPing records a reply that comes from the node that was asked. Any other was relayed.
func (w *ARPWatch) hearPing(j int, at time.Time, frame []byte) {
	if len(frame) != 42 || frame[23] != unix.IPPROTO_ICMP || frame[34] != 0 || int(frame[38]) != j || int(frame[39]) >= len(w.vips) {
		return
	}
	vip := w.vips[frame[39]]
	if _, asker := w.lab.pingLink(vip, j); !bytes.Equal(frame[30:34], asker.AsSlice()) {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.said = append(w.said, Utterance{At: at, VIP: vip, Node: j, Answer: true, Asked: w.asked[binary.BigEndian.Uint16(frame[40:])]})
}

// internetChecksum is that of RFC 1071, for an even number of bytes.
func internetChecksum(b []byte) uint16 {
	var sum uint32
	for i := 0; i < len(b); i += 2 {
		sum += uint32(binary.BigEndian.Uint16(b[i:]))
	}
	sum = sum>>16 + sum&0xffff
	return ^uint16(sum + sum>>16)
}
