package cilium

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"

	"github.com/cilium/ebpf"

	"github.com/sallyport/sallyport/datapath/bpf"
)

// A TCP connection that began before a route matched it stays on Cilium's BPF path, and has no conntrack entry. Sallyport's BPF
// programs record such connections in the map sally_older. This file lets the agent list them, and send one through netfilter.

// byTunnel is BY_TUNNEL of maps.h. As a connection's value in the map sally_paths, it sends the packets to netfilter.
const byTunnel uint64 = 0

// Bypassing is a TCP connection that a pod opened while no route matched it. It may have closed since.
type Bypassing struct {
	Pod    netip.Addr
	To     netip.AddrPort
	Opened uint64 // in nanoseconds since the boot

	key flow
}

// Bypassing returns the connections that the programs let bypass netfilter, and for which keep returns true.
func (c *Catcher) Bypassing(keep func(Bypassing) bool) (all []Bypassing, _ error) {
	c.mu.Lock()
	kernel := c.kernel
	c.mu.Unlock()
	if kernel == nil {
		return nil, nil
	}
	if err := bpf.Each(kernel.SallyOlder, func(f flow, opened uint64) {
		// Bits 32 to 47 of PortsAndProtocol are the peer's port, in network byte order.
		var port [2]byte
		binary.NativeEndian.PutUint16(port[:], uint16(f.PortsAndProtocol>>32))
		b := Bypassing{
			Pod: f.Pod.addr(), To: netip.AddrPortFrom(f.Peer.addr(), binary.BigEndian.Uint16(port[:])), Opened: opened, key: f,
		}
		if opened != 0 && keep(b) { // 0 means that the pod has accepted the connection, and not opened it
			all = append(all, b)
		}
	}); err != nil {
		return nil, fmt.Errorf("read the connections that bypass netfilter: %w", err)
	}
	return all, nil
}

// Divert hands the connection's further packets to netfilter.
func (c *Catcher) Divert(b Bypassing) error {
	err := c.kernel.SallyPaths.Put(b.key, byTunnel)
	if err == nil {
		err = c.kernel.SallyOlder.Delete(b.key)
	}
	if err != nil && !errors.Is(err, ebpf.ErrKeyNotExist) {
		return fmt.Errorf("hand the connection from %s to %s to netfilter: %w", b.Pod, b.To, err)
	}
	return nil
}
