package tcx

import (
	"errors"
	"net"
	"net/netip"

	"github.com/cilium/ebpf"

	"github.com/sallyport/sallyport/datapath/steer"
	"github.com/sallyport/sallyport/datapath/tunnel"
)

// Beside Cilium no program is attached at a pod's interface. All pods count as being behind two devices, and the fast path only
// replaces the way through netfilter between those and the tunnel:
//
//	pod → Cilium: policy → NIC: sally_catch → inlet: sally_from_pod → NIC: Cilium: host policy → gateway
//	pod ← Cilium: policy ← cilium_host ← NIC: sally_from_wire ← gateway
//
// So Cilium sees every packet of a pod where it would on the slow path. No decapsulated packet meets another program at the NIC,
// and no order of the programs there can let a packet leak.

// Cilium has the indexes of those two devices. Each is 0 on a host without it.
type Cilium struct{ Host, Inlet int }

const (
	whyNotCaught = "Cilium runs without the agent's BPF programs"
	// ciliumWireGuard exists if Cilium encrypts with WireGuard.
	ciliumWireGuard = "cilium_wg0"
)

func readCilium() Cilium {
	if host := indexOf(tunnel.CiliumHost); host != 0 {
		return Cilium{Host: host, Inlet: indexOf(steer.Inlet)}
	}
	return Cilium{}
}

func indexOf(name string) int {
	device, err := net.InterfaceByName(name)
	if err != nil {
		return 0
	}
	return device.Index
}

// attachForCilium attaches the programs that other CNIs' pods have at their own interfaces.
func (p *NodePath) attachForCilium() error {
	c := p.device.Cilium
	if c.Inlet == 0 {
		return nil
	}
	return errors.Join(
		p.attach(p.podPrograms.out, ebpf.AttachTCXIngress, c.Inlet, beforeCilium),
		p.attach(p.podPrograms.in, ebpf.AttachTCXEgress, c.Host, beforeCilium))
}

// behindInlet returns the pods, each with the inlet as its interface.
func (c Cilium) behindInlet(pods map[netip.Addr]int) map[netip.Addr]int {
	moved := make(map[netip.Addr]int, len(pods))
	for addr := range pods {
		moved[addr] = c.Inlet
	}
	return moved
}
