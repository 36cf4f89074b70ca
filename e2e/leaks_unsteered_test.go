package e2e

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sallyport/sallyport/datapath/steer"
	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/lab"
)

// twoWayFlow opens a UDP flow on which the partner streams, as in a call. The result returns the source that the partner last saw.
func (w leakWorld) twoWayFlow(pod string, to netip.AddrPort) (source func() netip.Addr) {
	var server, client *net.UDPConn
	w.in(lab.PartnerHost, func() (err error) {
		server, err = net.ListenUDP("udp", net.UDPAddrFromAddrPort(to))
		return err
	})
	w.in(pod, func() (err error) {
		client, err = net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(to))
		return err
	})
	w.t.Cleanup(func() { server.Close(); client.Close() })
	var last atomic.Value
	last.Store(netip.AddrPort{})
	go func() {
		for {
			_, from, err := server.ReadFromUDPAddrPort(make([]byte, 1))
			if err != nil {
				return
			}
			last.Store(from)
		}
	}()
	go func() {
		for i := 0; w.t.Context().Err() == nil; i++ {
			if i%50 == 0 {
				_, _ = client.Write([]byte{0})
			}
			_, _ = server.WriteToUDPAddrPort([]byte{0}, last.Load().(netip.AddrPort))
			time.Sleep(2 * time.Millisecond)
		}
	}()
	return func() netip.Addr { return last.Load().(netip.AddrPort).Addr().Unmap() }
}

func TestLeaksOfATwoWayFlowAreMoved(t *testing.T) {
	t.Parallel()
	w := newLeakWorld(t)
	if w.Options.Cilium != "" {
		t.Skip("Cilium masquerades in BPF")
	}
	const port = 7101
	w.nft("n2", fmt.Sprintf("table inet routed { chain keep { type nat hook postrouting priority 96; udp dport %d snat ip to ip saddr; udp dport %[1]d snat ip6 to ip6 saddr; }; }", port))
	w.shell(lab.Router, fmt.Sprintf("ip route replace %s via %s; ip route replace %s via %s", lab.PodCIDR(2), w.NodeIP(2), lab.TwinRange(lab.PodCIDR(2)), lab.Twin(w.NodeIP(2))))
	w.shell("n2", "iptables-nft -I FORWARD -p udp -j ACCEPT; ip6tables-nft -I FORWARD -p udp -j ACCEPT")
	w.createRoute(beforeTheBoot)
	var sources []func() netip.Addr
	for i, f := range families {
		source, own := w.twoWayFlow(selected(2), netip.AddrPortFrom(f.public, port)), w.addrOf(selected(2))
		await.True(t, "the flow has the pod's address", func() bool { return source() == []netip.Addr{own, lab.Twin(own)}[i] })
		sources = append(sources, source)
	}
	w.runAgent()
	for i, f := range families {
		await.True(t, "the flow has the VIP in "+f.name, func() bool { return sources[i]() == f.vip })
	}
	await.True(t, "the agent reports the leak", func() bool { return len(w.status(lab.Agent, 2).WrongSources) > 0 })
}

func TestLeaksAreEndedWithoutTheAgent(t *testing.T) {
	t.Parallel()
	w := newLeakWorld(t)
	if w.Options.Cilium != "" {
		t.Skip("the test's rule needs the bridge")
	}
	w.createRoute(beforeTheBoot)
	w.runAgent()
	w.isSteered(selected(2))
	bystanders := w.leak(unselected(2))
	w.must(w.agent(2).Stop())
	// The rules leave a packet with a fwmark to a gateway, so these two chains let connections bypass them.
	w.nft("n2", "table inet theirs { chain hide { type filter hook prerouting priority -99; iifname cni0 meta mark set 0x1f00; }; "+
		"chain show { type filter hook prerouting priority 0; iifname cni0 meta mark set 0; }; }")
	leaks := w.leak(selected(2))
	w.shell("n2", "nft delete table inet theirs")
	w.areEnded("without the agent", leaks)
	w.goOn("another pod's leak", bystanders)
}

func TestLeaksToAWidePartnerInThePodPoolAreHeld(t *testing.T) {
	t.Parallel()
	for _, mode := range variants(2, []lab.CiliumMode{"", lab.CiliumTunnel, lab.CiliumLegacy, lab.CiliumDefault}) {
		t.Run(cmp.Or(string(mode), "bridge"), func(t *testing.T) {
			partners, pods := netip.MustParsePrefix("203.0.112.0/23"), netip.MustParsePrefix("10.244.0.0/16")
			pool := []string{"--pod-pool", fmt.Sprintf("%s,%s,%s,%s", partners, pods, lab.TwinRange(partners), lab.TwinRange(pods))}
			w := leakWorld{prepareFor(t, lab.Options{Nodes: 2, GatewayNodes: []int{2}, Cilium: mode, AgentArgs: pool, GatewayArgs: append(pool, unhurried...)}, families)}
			w.must(w.Manifests.Remove("EgressRoute", "", "payments"))
			w.must(w.Annotate(selected(1), ""))
			w.must(w.Annotate(selected(2), "public"))
			w.writeNode(1, "") // so that only the pool has the pods of n1
			route := func(more string) {
				w.must(w.Manifests.WriteText("public.yaml", fmt.Sprintf(`{apiVersion: sallyport.dev/v1alpha1, kind: EgressRoute, metadata: {name: public, creationTimestamp: %s}, `+
					`spec: {vips: [%s, %q], namespaceSelector: {}, destinations: [{cidr: 0.0.0.0/0}, {cidr: "::/0"}, %s]}}`, beforeTheBoot, theVIP, theVIP6, more)))
			}
			route("")
			var older []leaked
			if mode == "" {
				older = w.leak(selected(2))
			}
			_, err := w.StartGateway(2)
			w.must(err)
			w.runAgent()
			w.isDropped(selected(2), steer.InPodPool)
			for _, l := range older {
				await.True(t, "the older connection is reset in "+l.name, func() bool { return l.tcp.Broken() != nil })
			}
			if notes := fmt.Sprint(w.status(lab.Agent, 2).Notes); !strings.Contains(notes, "inside the pod pool") {
				t.Errorf("the notes are %s", notes)
			}
			_, err = w.AddPod(lab.PodSpec{Name: "new", Node: 2, Unlisted: true})
			w.must(err)
			w.isDropped("new", steer.UnknownPod)
			w.accepts(unselected(1))
			w.connectsInBothFamilies(selected(2), w.addrOf(unselected(1)))
			w.connectsInBothFamilies("n2", w.addrOf(unselected(1)))
			for _, f := range families {
				w.seenEventually(unselected(2), f.public, f.node(2))
			}

			// The advice works, also where the holder SNATs its own node's pods.
			route(fmt.Sprintf(`{cidr: %s/32}, {cidr: "%s/128"}`, families[0].public, families[1].public))
			w.isSteered(selected(2))
		})
	}
}
