package e2e

import (
	"fmt"
	"net/netip"
	"path/filepath"
	"testing"
	"time"

	"github.com/sallyport/sallyport/agent/cni"
	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/steer"
	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/lab"
)

// writeNode replaces n2's Node by one that lists only its IPv4 address.
func (w leakWorld) writeNode(podCIDRs string) {
	w.must(w.Manifests.WriteText(filepath.Base(w.Manifests.Path("Node", "", "n2")), fmt.Sprintf(
		"{apiVersion: v1, kind: Node, metadata: {name: n2}, spec: {podCIDRs: [%s]}, status: {addresses: [{type: InternalIP, address: %s}]}}", podCIDRs, w.NodeIP(2))))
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
			w.must(w.AddContainer(2))
			w.writeNode(podCIDRs)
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

// The pod has a route and an interface of its own, as with Calico and the clouds' CNIs.
func TestLeaksOfARoutedPodOutsideThePodCIDRAreHeld(t *testing.T) {
	w := longLeakTest(t)
	w.createRoute(noTimestamp)
	w.runAgent()
	link := cni.PluginConf{MarkerFile: w.restartWithCNIPlugin(2)}
	pod, err := w.AddPod(lab.PodSpec{Name: "new", Node: 2, Unlisted: true})
	w.must(err)
	addrs := []netip.Addr{netip.MustParseAddr("10.99.0.5")}
	w.shell("n2", fmt.Sprintf("ip link set lxc%d nomaster; ip route add %s dev lxc%[1]d; iptables-nft -t nat -A POSTROUTING -s %[2]s -o eth0 -j MASQUERADE", pod.Addr.As4()[3], addrs[0]))
	w.shell("new", fmt.Sprintf("ip -4 addr flush dev eth0; ip addr add %s dev eth0; ip route add default via %s dev eth0 onlink", addrs[0], w.NodeIP(2)))
	w.seenEventually("new", lab.PublicAddr, w.NodeIP(2))

	starts := func() error {
		return link.CheckAddrs(cni.StartingPod{Namespace: "default", Name: "new", UID: pod.UID}, addrs)
	}
	if starts() == nil {
		t.Fatal("the plugin lets the pod start before the agent has heard of it")
	}
	link.Announce(cluster.Arrival{UID: pod.UID, Addrs: addrs})
	w.await(starts)
	await.True(t, "the pod is held", func() bool {
		if as, err := w.SeenAs("new", lab.PublicAddr, 300*time.Millisecond); err == nil {
			t.Fatalf("the pod has reached the partner as %s", as)
		}
		return w.status(lab.Agent, 2).Dropped[steer.UnknownPod].Packets > 0
	})
}

func TestLeaksOfABlockedPodIntoThePodPoolAreHeld(t *testing.T) {
	t.Parallel()
	w := newWorld(t, lab.Options{IPv4Only: true, AgentArgs: []string{"--pod-pool", "203.0.113.0/24,10.244.0.0/16"}})
	w.must(w.Manifests.Remove("EgressRoute", "", "payments"))
	w.must(w.Annotate(selected(2), "typo"))
	_, err := w.StartAgent(2)
	w.must(err)
	w.await(w.ready(lab.Agent, 2))
	w.seenEventually(unselected(2), lab.PublicAddr, w.NodeIP(2))
	await.True(t, "the pod is held", func() bool {
		if as, err := w.SeenAs(selected(2), lab.PublicAddr, 300*time.Millisecond); err == nil {
			t.Fatalf("the pod has reached the partner as %s", as)
		}
		return w.status(lab.Agent, 2).Dropped[steer.NoRoute].Packets > 0
	})
}
