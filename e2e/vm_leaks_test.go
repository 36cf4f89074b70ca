//go:build vm

package e2e

import (
	"cmp"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/datapath/steer"
	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/lab"
)

func TestVMNetworkIPVSLeaks(t *testing.T) {
	w := newLeakWorld(t)
	toPod := netip.MustParseAddr("10.96.0.20")
	toPublic := netip.MustParseAddr("10.96.0.21")
	_, err := w.Serve(unselected(1))
	w.must(err)
	w.run("n2", "ip link add kube-ipvs0 type dummy")
	for service, endpoint := range map[netip.Addr]netip.Addr{toPod: w.addrOf(unselected(1)), toPublic: lab.PublicAddr} {
		w.run("n2", "ip address add %[1]s/32 dev kube-ipvs0; ipvsadm -A -t %[1]s:%[3]d -s rr; ipvsadm -a -t %[1]s:%[3]d -r %[2]s -m", service, endpoint, lab.TCPPort)
	}
	w.run("n2", "sysctl -qw net.ipv4.vs.conntrack=1")
	w.createRoute(beforeTheBoot)
	early := w.leak(selected(2))
	w.runAgent()
	w.areEnded("a new node", early)
	w.must(w.agent(2).Stop())
	w.must(w.Annotate(unselected(2), "missing"))
	w.runAgent()
	for pod, counter := range map[string]string{selected(2): steer.ByIPVS, unselected(2): steer.NoRoute} {
		await.True(t, "a packet counts as "+counter, func() bool {
			if as, err := w.SeenAs(pod, toPublic, time.Second); err == nil {
				t.Fatalf("%s has reached the partner as %s", pod, as)
			}
			return w.status(lab.Agent, 2).Dropped[counter].Packets > 0
		})
		w.seenEventually(pod, toPod, w.addrOf(pod))
	}
	w.must(w.Annotate(unselected(2), ""))
	w.seenEventually(unselected(2), toPublic, w.NodeIP(2))
}

// The agent is paused, as on a busy node. Before Linux 6.9 only the guard table is left.
func TestVMFlushLeaksNothing(t *testing.T) {
	w := leakWorld{prepareFor(t, lab.Options{Nodes: 2, GatewayNodes: []int{1}, GatewayArgs: unhurried, Masquerade: lab.MasqueradeIptablesLegacy}, families)}
	w.must(w.Annotate(selected(2), "public"))
	w.createRoute(noTimestamp)
	_, err := w.StartGateway(1)
	w.must(err)
	w.runAgent()
	w.isSteered(selected(2))
	if !strings.Contains(w.run("n2", "nft list tables"), steer.GuardName) {
		if release := w.run("n2", "uname -r"); strings.HasPrefix(release, "6.1.") {
			t.Fatalf("there is no guard table on Linux %s", release)
		}
		t.Skip("this kernel has no use for a guard table")
	}
	_, err = w.AddPod(lab.PodSpec{Name: "new", Node: 2, Unlisted: true})
	w.must(err)
	var flows []*lab.Echo
	for _, f := range families {
		udp, err := w.StartEcho(selected(2), f.public, 100*time.Millisecond)
		w.must(err)
		await.True(t, "a datagram is answered", func() bool { return udp.Report().Sources()[f.vip] > 0 })
		flows = append(flows, udp)
	}
	hasDropped := func(family, counter string) bool {
		return !strings.Contains(w.run("n2", "nft list counter %s %s _%s", family, steer.GuardName, counter), "packets 0 ")
	}
	if hasDropped("ip", steer.MissedTunnel) || hasDropped("ip6", steer.MissedTunnel) {
		t.Error("the guard drops packets beside the steering rules")
	}

	w.must(w.agent(2).Pause())
	w.run("n2", "nft flush ruleset")
	await.True(t, "the guard drops the open flows", func() bool { return hasDropped("ip", steer.MissedTunnel) && hasDropped("ip6", steer.MissedTunnel) })
	for _, f := range families {
		for _, pod := range []string{selected(2), "new"} {
			if as, err := w.SeenAs(pod, f.public, 2*time.Second); err == nil {
				t.Errorf("%s has reached the partner as %s", pod, as)
			}
		}
		w.seenEventually(unselected(2), f.public, f.node(2))
	}
	w.must(w.agent(2).Continue())
	w.isSteered(selected(2))
	for i, udp := range flows {
		if sources := udp.Stop().Sources(); len(sources) != 1 {
			t.Errorf("the partner has seen %v in %s", sources, families[i].name)
		}
	}

	w.must(w.agent(2).Kill())
	await.True(t, "the guard has ended with the agent", func() bool { return !strings.Contains(w.run("n2", "nft list tables"), steer.GuardName) })
}

func TestVMOnlyBystandersStartWithoutTheAgent(t *testing.T) {
	for _, mode := range []lab.CiliumMode{"", lab.CiliumTunnel} {
		t.Run(cmp.Or(string(mode), "bridge"), func(t *testing.T) { newGateWorld(t, mode).onlyBystandersStartWithoutTheAgent() })
	}
}
