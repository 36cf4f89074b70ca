package e2e

import (
	"net/netip"

	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/e2e/lab/cilium"
	nf "github.com/sallyport/sallyport/netfilter"
)

// ciliumServices has node j's stand-in translate Services, which Cilium does in BPF even beside kube-proxy.
func (w *world) ciliumServices(j int, services []service) {
	w.t.Helper()
	for _, s := range services {
		w.must(w.Cilium(j, func(c cilium.Node) error {
			return c.AddService(nf.ProtocolNumbers[s.protocol], netip.AddrPortFrom(s.addr, uint16(s.port)), netip.MustParseAddrPort(s.endpoint))
		}))
	}
}

// dnsPod serves the zone from a new pod of node j, and returns its address.
func (w *world) dnsPod(z *lab.Zone, j int) netip.AddrPort {
	w.t.Helper()
	pod, err := w.AddPod(lab.PodSpec{Name: "coredns", Node: j, Addr: netip.AddrFrom4([4]byte{10, 244, byte(j), 53}), Labels: map[string]string{"k8s-app": "kube-dns"}})
	w.must(err)
	at := netip.AddrPortFrom(pod.Addr, 53)
	w.must(z.Serve(w.Lab, pod.Name, at))
	return at
}
