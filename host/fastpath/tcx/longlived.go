package tcx

import (
	"errors"
	"fmt"
	"net/netip"

	"github.com/cilium/ebpf"
)

// Flow is a TCP connection, with the addresses and ports of the packets that its pod sends.
type Flow struct{ Src, Dst netip.AddrPort }

// NextLongLived waits until the node's BPF programs report a long-lived TCP connection: one of which netfilter has seen
// several packets. Unless the connection is passed to Offload, it is reported again later. NextLongLived returns os.ErrClosed
// after Close.
func (p *NodePath) NextLongLived() (Flow, error) {
	var k key
	if err := read(p.longLived, &k); err != nil {
		return Flow{}, err
	}
	return k.flow(), nil
}

// Offload moves a connection to the fast path, where its packets bypass netfilter. The caller must have turned off conntrack's
// window checks for it. If the connection is no longer in the programs' map, Offload does nothing.
func (p *NodePath) Offload(f Flow) error {
	k := keyOf(tcpProtocol, f.Src, f.Dst)
	var v flow
	err := p.kernel.SallyFlows.Lookup(k, &v)
	if err == nil && v.Offloaded == 0 {
		v.Offloaded = 1 // tells the programs that conntrack tolerates missing packets
		err = p.kernel.SallyFlows.Update(k, v, ebpf.UpdateExist)
	}
	if err != nil && !errors.Is(err, ebpf.ErrKeyNotExist) {
		return fmt.Errorf("add %v to %v to the fast path: %w", f.Src, f.Dst, err)
	}
	return nil
}

const tcpProtocol = 6
