package lab

import (
	"bytes"
	"net"
	"net/netip"
	"os"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// Packet is one that a node sent to the outside segment with a VIP as its source.
type Packet struct {
	At   time.Time
	VIP  netip.Addr
	Node int
}

// SourceWatch hears, at the router's port, who sends as a VIP.
type SourceWatch struct {
	frames []*os.File
	done   sync.WaitGroup
	once   sync.Once

	mu   sync.Mutex
	sent []Packet
}

// WatchSource begins to listen for packets from the lab's VIPs: the IPv4 ones, and in a routed lab the IPv6 ones too.
// In a cloud, the watch also sees packets from anchors, and the copies that the cloud then drops.
func (l *Lab) WatchSource() (*SourceWatch, error) {
	m, err := l.machine(Router)
	if err != nil {
		return nil, err
	}
	// sourceAt is where a frame of each EtherType has its source address.
	ifname, sourceAt := "eth0", map[uint16][2]int{unix.ETH_P_IP: {26, 30}}
	if l.Options.Routed {
		ifname, sourceAt[unix.ETH_P_IPV6] = "", [2]int{22, 38}
	}
	w := &SourceWatch{}
	l.onClose(func() error { w.Stop(); return nil })
	for ethertype, span := range sourceAt {
		frames, err := openFrames(m.NS, ifname, ethertype)
		if err != nil {
			return nil, err
		}
		w.frames = append(w.frames, frames)
		w.done.Go(func() {
			readFrames(frames, func(at time.Time, frame []byte) {
				if len(frame) < span[1] {
					return
				}
				source, _ := netip.AddrFromSlice(frame[span[0]:span[1]])
				node := nodeOfMAC(frame[6:12])
				if i := slices.IndexFunc(l.Options.VIPs, func(v netip.Addr) bool { return l.SourceOf(v, node) == source || l.Options.Blocks[v].Contains(source) }); node != 0 && i >= 0 {
					w.mu.Lock()
					w.sent = append(w.sent, Packet{At: at, VIP: l.Options.VIPs[i], Node: node})
					w.mu.Unlock()
				}
			})
		})
	}
	return w, nil
}

// nodeOfMAC returns the node that has an Ethernet address of the lab, or 0.
func nodeOfMAC(hw net.HardwareAddr) int {
	if j := int(hw[5]); j <= mostNodes && bytes.Equal(hw, mac(j, int(hw[4]))) {
		return j
	}
	return 0
}

// Stop ends the watch; what it saw can still be read.
func (w *SourceWatch) Stop() {
	w.once.Do(func() {
		for _, f := range w.frames {
			_ = f.SetReadDeadline(time.Now())
		}
		w.done.Wait()
		for _, f := range w.frames {
			_ = f.Close()
		}
	})
}

// Senders returns the nodes that sent with a VIP as the source, with one entry for each change of the sender.
// After one failover it has two entries, unless two gateways sent at the same time.
func (w *SourceWatch) Senders(vip netip.Addr) (nodes []int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, p := range w.sent {
		if p.VIP == vip {
			nodes = append(nodes, p.Node)
		}
	}
	return slices.Compact(nodes)
}

// Since are the packets of node j after a moment.
func (w *SourceWatch) Since(j int, after time.Time) (sent []Packet) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, p := range w.sent {
		if p.Node == j && p.At.After(after) {
			sent = append(sent, p)
		}
	}
	return sent
}
