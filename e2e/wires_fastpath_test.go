package e2e

import (
	"fmt"
	"testing"

	"github.com/sallyport/sallyport/e2e/lab"
)

// The kernel marks such a pod's packets as encapsulated, and BPF cannot add headers to them.
func TestWiresCarryAPodsOwnTunnel(t *testing.T) {
	t.Parallel()
	onlyInAreaWires(t)
	for _, f := range families {
		t.Run(f.name, func(t *testing.T) {
			w, pod := startPlain(t, lab.Options{Wires: true, Nodes: 2, GatewayNodes: []int{1}}, []side{f}), selected(2)
			w.seenEventually(pod, f.partner, f.vip)
			// Both ends send from port 4789, so that the partner's packets are replies. Kernels differ in whether srcport includes
			// its upper end, but a local range of one port is exact.
			const end = `sysctl -w net.ipv4.ip_local_port_range='4789 4789'
			ip link add own up mtu 1300 type vxlan id 9 dstport 4789 local %s remote %s; ip addr add %s/24 dev own`
			w.sh(lab.PartnerHost, end, f.partner, f.vip, "172.31.9.2")
			w.sh(pod, end+"; ip route add %s via 172.31.9.2", f.inFamily(w.addrOf(pod)), f.partner, "172.31.9.1", lab.PublicAddr)
			lostNothing := w.watchLoss(pod, families[0]) // inside the pod's tunnel
			upload := w.startContent(pod, lab.PublicAddr)
			upload.goesOn()
			w.goesBeside(2)
			w.passesBeside(1)
			upload.goesOn()
			upload.stop()
			lostNothing()
			w.noDamage(pod, lab.PartnerHost)
			w.noLeak()
		})
	}
}

// A gateway without GRO wraps each segment by itself.
func TestWiresMergeWhatTheFastPathWrapsSingly(t *testing.T) {
	t.Parallel()
	onlyInAreaWires(t)
	w := startPlain(t, lab.Options{Wires: true, Nodes: 2, GatewayNodes: []int{1}}, families)
	w.sh("n1", "ethtool -K eth0 gro off")
	received := func() int {
		said, err := w.Exec(selected(2), "nstat", "-asz", "TcpInSegs")
		w.must(err)
		return w.numberAfter(said, "TcpInSegs")
	}
	node, err := w.Namespace("n2")
	w.must(err)
	for _, f := range families {
		w.seenEventually(selected(2), f.partner, f.vip)
		stream := w.startContent(selected(2), f.partner)
		w.passesBeside(1)
		w.await(func() error {
			frames, packets := node.Link(t, "eth0").Statistics.RxPackets, received()
			stream.goesOn()
			if frames, packets := node.Link(t, "eth0").Statistics.RxPackets-frames, received()-packets; packets > int(frames)/2 {
				return fmt.Errorf("%s: %d frames reached the pod as %d packets", f.name, frames, packets)
			}
			return nil
		})
		stream.stop()
	}
}
