package e2e

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"path/filepath"
	"testing"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/steer"
	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/e2e/lab/cilium"
)

// writeNode replaces Node j by one that lists only its IPv4 address.
func (w *world) writeNode(j int, podCIDRs string) {
	w.must(w.Manifests.WriteText(filepath.Base(w.Manifests.Path("Node", "", lab.NodeName(j))), fmt.Sprintf(
		"{apiVersion: v1, kind: Node, metadata: {name: %s}, spec: {podCIDRs: [%s]}, status: {addresses: [{type: InternalIP, address: %s}]}}", lab.NodeName(j), podCIDRs, w.NodeIP(j))))
}

func TestLeaksOfAnUnknownPodAreHeld(t *testing.T) {
	if testing.Short() {
		t.Skip("make test-all AREA=labs")
	}
	t.Parallel()
	for name, podCIDRs := range map[string]string{
		"without an IPv6 address": fmt.Sprintf("%s, %q", lab.PodCIDR(2), lab.TwinRange(lab.PodCIDR(2))),
		"without a pod CIDR":      "",
	} {
		t.Run(name, func(t *testing.T) {
			w := newLeakWorld(t)
			if podCIDRs == "" && w.Options.Cilium != "" {
				t.Skip("the agent learns the pod CIDR from a bridge, and Cilium has none: the chart gives it --pod-cidr, and the CNI plugin holds the other pods")
			}
			w.must(w.AddContainer(2))
			w.writeNode(2, podCIDRs)
			w.must(w.Annotate(selected(2), ""))
			w.createRoute(noTimestamp)
			w.runAgent()
			w.must(w.agent(2).Stop())
			_, err := w.AddPod(lab.PodSpec{Name: "new", Node: 2, Unlisted: true})
			w.must(err)
			for _, f := range families {
				if as, err := w.SeenAs("new", f.public, 300*time.Millisecond); err == nil {
					t.Errorf("while the agent is down, a new pod reaches the partner as %s", as)
				}
			}
			w.runAgent()
			w.isDropped("new", steer.UnknownPod)
			for _, f := range families {
				w.seenEventually(unselected(2), f.public, f.node(2))
			}
			w.seenEventually(lab.ContainerName(2), lab.PublicAddr, w.NodeIP(2))
		})
	}
}

// readdress gives a pod of n2 another address. The pod gets an interface of its own, as with Calico and the clouds' CNIs.
func (w leakWorld) readdress(pod *lab.Pod, addr netip.Addr) {
	port, err := w.PodPort(pod.Name)
	w.must(err)
	if w.Options.Cilium == "" {
		w.shell("n2", fmt.Sprintf("ip link set %s nomaster; ip route add %s dev %[1]s; iptables-nft -t nat -A POSTROUTING -s %[2]s -o eth0 -j MASQUERADE", port, addr))
		w.shell(pod.Name, fmt.Sprintf("ip -4 addr flush dev eth0; ip addr add %s dev eth0; ip route add default via %s dev eth0 onlink", addr, w.NodeIP(2)))
		return
	}
	var eth0 *net.Interface
	w.in(pod.Name, func() (err error) { eth0, err = net.InterfaceByName("eth0"); return err })
	w.must(w.Cilium(2, func(c cilium.Node) error { return c.AddPod(port, eth0.HardwareAddr, addr) }))
	w.shell(pod.Name, fmt.Sprintf("ip addr add %s dev eth0; ip route replace $(ip route show default) src %[1]s", addr))
}

func TestLeaksOfARoutedPodOutsideThePodCIDRAreHeld(t *testing.T) {
	w := longLeakTest(t)
	w.createRoute(noTimestamp)
	w.runAgent()
	plugin := w.restartWithCNIPlugin(2)
	pod, err := w.AddPod(lab.PodSpec{Name: "new", Node: 2, Unlisted: true})
	w.must(err)
	addrs := []netip.Addr{netip.MustParseAddr("10.99.0.5")}
	w.readdress(pod, addrs[0])
	w.seenEventually("new", lab.PublicAddr, w.NodeIP(2))

	arrival := cluster.Arrival{UID: pod.UID, Addrs: addrs}
	if plugin.ReadRules().Cover(arrival) {
		t.Fatal("the plugin lets the pod start before the agent has heard of it")
	}
	plugin.Announce(arrival)
	await.True(t, "the pod may start", func() bool { return plugin.ReadRules().Cover(arrival) })
	await.True(t, "the pod is held", func() bool {
		if as, err := w.SeenAs("new", lab.PublicAddr, 300*time.Millisecond); err == nil {
			t.Fatalf("the pod has reached the partner as %s", as)
		}
		return w.status(lab.Agent, 2).Dropped[steer.UnknownPod].Packets > 0
	})
}

func TestLeaksOfABlockedPodIntoThePodPoolAreHeld(t *testing.T) {
	t.Parallel()
	for _, mode := range variants(2, []lab.CiliumMode{"", lab.CiliumTunnel, lab.CiliumLegacy, lab.CiliumDefault, lab.CiliumNative}) {
		t.Run(cmp.Or(string(mode), "bridge"), func(t *testing.T) {
			w := newWorld(t, lab.Options{Cilium: mode, IPv4Only: true, AgentArgs: []string{"--pod-pool", "203.0.113.0/24,10.244.0.0/16"}})
			w.must(w.Manifests.Remove("EgressRoute", "", "payments"))
			w.writeNode(1, "") // so that only the pool has the pods of n1
			w.must(w.Annotate(selected(2), "typo"))
			_, err := w.StartAgent(2)
			w.must(err)
			w.await(w.ready(lab.Agent, 2))
			w.pings(selected(2), w.addrOf(unselected(1)))
			if mode == lab.CiliumNative { // Cilium then masquerades nothing into its pool, unlike the stand-in
				return
			}
			isHeld := func() {
				before := w.status(lab.Agent, 2).Dropped[steer.NoRoute].Packets
				await.True(t, "the pod is held", func() bool {
					if as, err := w.SeenAs(selected(2), lab.PublicAddr, 300*time.Millisecond); err == nil {
						t.Fatalf("the pod has reached the partner as %s", as)
					}
					return w.status(lab.Agent, 2).Dropped[steer.NoRoute].Packets > before
				})
			}
			isHeld()
			w.seenEventually(unselected(2), lab.PublicAddr, w.NodeIP(2))

			// The pool becomes an exception of a route's destination.
			w.must(w.Manifests.WriteRoute("all", "vip: 192.0.2.10\nnamespaceSelector: {}\ndestinations: [{cidr: 0.0.0.0/0}]"))
			w.must(w.Annotate(unselected(2), "all"))
			w.awaitSelected(2, unselected(2), true)
			isHeld()
		})
	}
}
