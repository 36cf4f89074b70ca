package e2e

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/agent/podports"
	"github.com/sallyport/sallyport/datapath/rootonly"
	"github.com/sallyport/sallyport/datapath/steer"
	"github.com/sallyport/sallyport/e2e/lab"
)

// nothingWasForged demands that no agent has taken a packet for forged, or has a note about its bindings.
func (w *world) nothingWasForged() {
	w.t.Helper()
	for _, j := range w.ClusterNodes() {
		s := w.status(lab.Agent, j)
		if s.Dropped[steer.ForgedSource].Packets+s.Dropped[rootonly.Refused].Packets > 0 || strings.Contains(fmt.Sprint(s.Notes), "NET_RAW") {
			w.t.Errorf("n%d has dropped %v, and has the notes %v", j, s.Dropped, s.Notes)
		}
	}
}

// A container of a plain host keeps its address when it restarts, and gets a new port.
func TestAnOutdatedBindingCutsNobodyOff(t *testing.T) {
	t.Parallel()
	w := startForForgeries(t, lab.Options{})
	addr := netip.MustParseAddr("10.244.2.140")
	w.must(w.Manifests.WriteText("container.yaml", fmt.Sprintf(`{apiVersion: v1, kind: Pod, metadata: {name: container, annotations: {%s: payments}},
spec: {nodeName: n2}, status: {podIPs: [{ip: %s}, {ip: "%s"}]}}`, lab.RoutesAnnotation, addr, lab.Twin(addr))))
	run := func(name string) {
		t.Helper()
		_, err := w.AddPod(lab.PodSpec{Name: name, Node: 2, Addr: addr, Unlisted: true})
		w.must(err)
		for _, f := range families {
			w.sees(name, f.partner, f.vip)
		}
	}
	isBound := func() {
		t.Helper()
		node, err := w.Namespace("n2")
		w.must(err)
		key := 1<<30 + node.Link(t, "lxc140").Index
		for _, f := range families {
			// Without a plugin to wait for, the binding follows the container's start.
			w.await(func() error {
				_, err := w.Exec("n2", "sh", "-c", fmt.Sprintf("nft list table bridge %s | grep -F '%s . %d'", podports.TableName, f.of(addr), key))
				return err
			})
			w.drops("a neighbour", lab.Agent, 2, steer.ForgedSource, w.sends(borrowing(unselected(2), f.of(addr)), f.partner, forgedPort, nil))
		}
	}
	run("first")
	isBound()
	w.must(w.LosePod("first"))
	run("second")
	isBound()

	w.must(w.agent(2).Kill()) // an earlier release would leave the table alone too
	w.must(w.LosePod("second"))
	run("third")
	_, err := w.StartAgent(2)
	w.must(err)
	w.awaitReady()
	isBound()

	w.must(w.Manifests.WriteText("container.yaml", "{apiVersion: v1, kind: Pod, metadata: {name: container}, spec: {nodeName: n2}}"))
	w.must(w.Annotate(selected(2), ""))
	w.await(func() error {
		tables, err := w.Exec("n2", "nft", "list tables bridge")
		if tables != "" {
			return fmt.Errorf("a node without selected pods has %q", tables)
		}
		return err
	})
}

// The node n3 reaches the VIP and the other nodes by one network, and gets their packets on the other. It also routes n2's tunnel.
func TestAsymmetricRoutesAreNotForged(t *testing.T) {
	t.Parallel()
	w := startPlain(t, lab.Options{GatewayNodes: []int{1}, Masquerade: lab.MasqueradeNft}, families)
	w.sh("n2", "ip link add back0 up type veth peer name back0 netns %s; ip address add 10.9.0.2/24 dev back0; "+
		"ip address add fd09::2/64 dev back0 nodad", w.FullName("n3"))
	w.sh("n3", "ip link set back0 up; ip address add 10.9.0.3/24 dev back0; ip address add fd09::3/64 dev back0 nodad")
	for i, f := range families {
		w.sh("n2", "ip route add %s via %s src %s", f.vip, []string{"10.9.0.3", "fd09::3"}[i], f.node(2))
		w.sh("n1", "ip route add %s via %s", []string{"10.9.0.2", "fd09::2"}[i], f.node(2))
		w.sh("n3", "ip route add %s via %s", f.of(w.addrOf(unselected(2))), []string{"10.9.0.2", "fd09::2"}[i])
		for j := 2; j <= 3; j++ {
			w.sees(selected(j), f.partner, f.vip)
			w.pings(unselected(j), f.vip) // n2 gets the reply on eth0
			w.pings(selected(j), f.of(w.addrOf(unselected(5-j))))
		}
	}
	w.nothingWasForged()
}

// A router pod sends with addresses that are not its own.
func TestARouterPodIsNotAForger(t *testing.T) {
	t.Parallel()
	w := startForForgeries(t, lab.Options{})
	router := unselected(2)
	_, err := w.AddPod(lab.PodSpec{Name: "behind", Node: 2})
	w.must(err)
	w.sh(router, "sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1 "+
		"net.ipv4.conf.all.send_redirects=0 net.ipv4.conf.eth0.send_redirects=0")
	guest, err := w.AddGuest(selected(2))
	w.must(err)
	for _, f := range families {
		w.sees(guest, f.partner, f.vip) // a selected pod masquerades its own network
		// The router forwards for a network to which the node has no route, and between a selected pod and its neighbour.
		remote := f.of(netip.MustParseAddr("172.30.0.7"))
		w.delivers("a remote network", remote, w.sends(borrowing(router, remote), f.public, genuinePort, nil))
		w.sh(selected(2), "ip route add %s via %s", f.of(w.addrOf("behind")), f.of(w.addrOf(router)))
		w.pings(selected(2), f.of(w.addrOf("behind")))
		// The node reaches the holder through the router, which returns the holder's packets. The node's own must not loop back.
		w.sh(router, "ip route add blackhole %s", f.vip)
		w.sh("n2", "ip route add %s via %s", f.vip, f.of(w.addrOf(router)))
		w.delivers("the VIP behind the router", f.vip, w.sends(borrowing(router, f.vip), f.partner, genuinePort, nil))
		w.sh("n2", "ip route del %s", f.vip)
	}
	w.nothingWasForged()
}

// With a host route for each pod there is no bridge, and so no table for one.
func TestARoutedPodGetsNoOtherAddress(t *testing.T) {
	t.Parallel()
	repeats(t, "TestAnAddressCountsOnlyFromItsOwnInterface")
	w := startForForgeries(t, lab.Options{})
	w.must(w.RoutePod(selected(2)))
	w.must(w.RoutePod(unselected(2)))
	w.sees(selected(2), partner, theVIP)
	w.nothingWasForged()
	for _, from := range []netip.Addr{w.addrOf(selected(2)), theVIP} {
		w.drops(fmt.Sprint("as ", from), lab.Agent, 2, steer.ForgedSource, w.sends(borrowing(unselected(2), from), partner, forgedPort, nil))
	}
	w.drops("as a node", lab.Agent, 2, steer.ForgedSource, w.tunnels(borrowing(unselected(2), w.NodeIP(1)), families[0], selected(1), forgedPort))
}

// Cilium's packets come in by other interfaces than those of the routes to their pods.
func TestCiliumsPodsAreNotForgers(t *testing.T) {
	t.Parallel()
	repeats(t, "TestBesideCilium")
	for _, mode := range lab.CiliumModes {
		t.Run(string(mode), func(t *testing.T) {
			t.Parallel()
			w := startForForgeries(t, lab.Options{Cilium: mode})
			w.nothingWasForged()
		})
	}
}
