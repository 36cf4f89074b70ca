package e2e

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/steer"
	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/e2e/lab/cilium"
)

// An agent without its programs, as on a kernel that rejects them, blocks what Cilium would take past netfilter.
func TestNothingLeaksWithoutTheProgramsBesideCilium(t *testing.T) {
	t.Parallel()
	for _, mode := range ciliumModes(variants(1, []lab.CiliumMode{lab.CiliumTunnel, lab.CiliumLegacy})) {
		t.Run(string(mode), func(t *testing.T) {
			w := prepareFor(t, lab.Options{Cilium: mode, Nodes: 2, GatewayNodes: []int{1}, AgentArgs: wideRanges}, families)
			_, err := w.StartGateway(1)
			w.must(err)
			_, err = w.StartAgent(2)
			w.must(err)
			flags, err := w.Runtime(1).Install()
			w.must(err)
			agent, err := w.StartWithout("bpf", lab.Agent, 1, flags...)
			w.must(err)
			w.await(w.Runtime(1).Gated)
			w.says(lab.Agent, 1, "EgressRoute payments", "bypasses netfilter is blocked")
			w.await(w.ready(lab.Agent, 2))
			w.young("young", 1)
			holds := func() {
				t.Helper()
				for _, f := range families {
					w.seenEventually(selected(2), f.partner, f.vip) // through the gateway on that node
					for _, pod := range []string{selected(1), unselected(1), "young"} {
						w.sees(pod, f.public, f.node(1))
					}
					_, _ = w.SeenAs("young", f.partner, 200*time.Millisecond)
					if !mode.HostRouting() {
						w.sees(selected(1), f.partner, f.vip)
					} else if as, err := w.SeenAs(selected(1), f.partner, 200*time.Millisecond); err == nil {
						t.Errorf("the pod has reached the partner as %s", as)
					}
				}
				if w.noLeak(); t.Failed() {
					t.FailNow()
				}
			}
			holds()
			w.sh("n1", "ip route get %s from %s | grep -q 'via .* dev eth0'", partner, w.NodeIP(1))

			// Without a route, the kernel would ask the router for the partner's MAC.
			w.sh(lab.Router, "sysctl -w net.ipv4.conf.all.proxy_arp=1 net.ipv4.neigh.eth0.proxy_delay=0")
			w.must(w.Cilium(1, func(c cilium.Node) error {
				nic, err := net.InterfaceByName("eth0")
				if err != nil {
					return err
				}
				c.OnlyNIC = nic.Index
				return c.Start(theVIP)
			}))
			w.sh("n1", "ip route flush table 5364 type multicast; ip link set eth0 alias flapped") // as when the NIC goes down and up
			w.await(func() error {
				_, err := w.Exec("n1", "sh", "-c", "ip route show table 5364 | grep multicast")
				return err
			})
			w.must(agent.Kill())
			holds()

			_, err = w.StartAgent(1)
			w.must(err)
			for _, f := range families {
				w.seenEventually(selected(1), f.partner, f.vip)
			}
			w.await(w.ready(lab.Agent, 1))
			w.sh("n1", "! (ip rule; ip -6 rule; ip route show table all) | grep 5364")
			w.noLeak()
		})
	}
}

// An agent that cannot steer is not ready, and status, doctor, trace and the VIP's holder say why.
func TestADataPlaneThatCannotBeSteeredIsNamed(t *testing.T) {
	t.Parallel()
	type fault struct {
		name, says string
		mode       lab.CiliumMode
		env        []string
		then       func(*world)
	}
	for _, f := range variants(1, []fault{
		{"Cilium with the default settings", "platforms/cilium.yaml", lab.CiliumDefault,
			[]string{"SALLYPORT_BPF_DIR=", "SALLYPORT_MARK_MASK=0x1f00", "SALLYPORT_RULE_PRIORITY=95", "SALLYPORT_TUNNEL_DEVICE=sally0"}, func(w *world) {
				w.says(lab.Agent, 2, "Cilium", "--rule-priority")
				w.says(lab.Agent, 2, "Cilium", "--tunnel-device")
				w.silent(selected(2))
				w.noLeak()
				if _, err := w.SeenAs(unselected(2), lab.PublicAddr, lostAfter); w.dropped(lab.Agent, 2)[steer.MissedTunnel].Packets > 0 {
					w.t.Fatal("a pod without a route is cut off:", err)
				}
				// The settings are corrected, with the old tunnel device and ip rules still in the kernel.
				w.Options.Env = nil
				for _, p := range []*lab.Program{w.gateway(1), w.agent(1), w.agent(2)} {
					w.must(p.Stop())
				}
				w.begin()
				w.seenEventually(selected(2), partner, theVIP)
			}},
		{"Cilium with the programs and the default mask", "platforms/cilium.yaml", lab.CiliumTunnel, []string{"SALLYPORT_MARK_MASK=0x1f00"}, func(w *world) {
			w.restartWithCNIPlugin(2)
			w.young("young", 2)
			w.silent(selected(2))
			w.silent("young")
			w.sees(unselected(2), lab.PublicAddr, w.NodeIP(2))
			w.noLeak()
		}},
		{"Cilium without the programs", "--bpf-dir", lab.CiliumTunnel, []string{"SALLYPORT_BPF_DIR="}, nil},
		{"Cilium without a BPF file system", "mount -t bpf", lab.CiliumTunnel, []string{"SALLYPORT_BPF_DIR=/var/empty"}, nil},
		{"OVN-Kubernetes in shared gateway mode", "routingViaHost", "", nil, nil},
	}) {
		t.Run(f.name, func(t *testing.T) {
			w := newWorld(t, lab.Options{Cilium: f.mode, Nodes: 2, GatewayNodes: []int{1}, Env: f.env})
			if f.mode == "" {
				w.must(w.Manifests.Write("Node", "", "n2", map[string]any{
					"apiVersion": "v1", "kind": "Node", "spec": map[string]any{"podCIDR": lab.PodCIDR(2).String()},
					"metadata": map[string]any{"name": "n2", "annotations": map[string]string{"k8s.ovn.org/l3-gateway-config": `{"default":{"mode":"shared"}}`}},
					"status":   map[string]any{"addresses": []map[string]string{{"type": "InternalIP", "address": w.NodeIP(2).String()}}},
				}))
			}
			w.must(w.StartAll())
			w.says(lab.Agent, 2, "EgressRoute payments", f.says)
			w.says(lab.Gateway, 1, "EgressRoute payments", "Node n2", f.says)
			w.await(func() error {
				err := w.ready(lab.Agent, 2)()
				if err == nil {
					t.Fatal("the agent is ready")
				}
				if !strings.Contains(err.Error(), f.says) {
					return err
				}
				return nil
			})
			for _, command := range [][]string{{"doctor"}, {"trace", selected(2), netip.AddrPortFrom(partner, lab.TCPPort).String()}} {
				if out, err := w.Exec("n2", binary, slices.Concat(command, []string{"--http", lab.AgentHTTP})...); err == nil || !strings.Contains(out, f.says) {
					t.Errorf("%s ends with %v, and says:\n%s", command[0], err, out)
				}
			}
			if f.then != nil {
				f.then(w)
			}
		})
	}
}

// With the chart's defaults, as after helm template, the agent cannot learn a hostname's addresses from the pods' DNS responses.
func TestAHostnameFailsClosedBesideUndetectedCilium(t *testing.T) {
	t.Parallel()
	w := newWorld(t, lab.Options{Cilium: lab.CiliumDefault, IPv4Only: true, Nodes: 2, GatewayNodes: []int{1}, Env: []string{
		"SALLYPORT_BPF_DIR=", "SALLYPORT_MARK_MASK=0x1f00", "SALLYPORT_RULE_PRIORITY=95", "SALLYPORT_TUNNEL_DEVICE=sally0",
	}})
	w.must(w.Manifests.WriteRoute("payments", `{vip: 192.0.2.10, namespaceSelector: {}, destinations: [{host: "*.pay.example"}]}`))
	w.must(w.StartAll())
	// The error follows the rules. An agent that is waiting for the holder's addresses blocks the pod anyway.
	w.await(func() error {
		s := w.status(lab.Agent, 2)
		awaitsAddrs := slices.ContainsFunc(s.Problems, func(p cluster.Problem) bool { return p.Reason == cluster.NotResolved })
		if awaitsAddrs || !strings.Contains(s.Apply.Error, "platforms/cilium.yaml") {
			return fmt.Errorf("the last apply has ended with %q, and the problems are %v", s.Apply.Error, s.Problems)
		}
		return nil
	})
	w.sees(unselected(2), lab.PublicAddr, w.NodeIP(2))
	if as, err := w.SeenAs(selected(2), lab.PublicAddr, lostAfter); err == nil {
		t.Errorf("a new address of the hostname sees the pod as %s", as)
	}
}

// A CNI that is built on Open vSwitch delivers DNS responses itself, which the agent knows by its device.
func TestFQDNDestinationsBesideOpenVSwitchAreReported(t *testing.T) {
	t.Parallel()
	for _, cni := range variants(0, [][2]string{{"antrea-gw0", "Antrea"}, {"ovn-k8s-mp0", "OVN-Kubernetes"}}) {
		w, z := hosts(t, lab.Options{GatewayNodes: []int{1}}, byHost)
		z.Set(theHost, partner.String())
		w.sh("n2", "ip link add %s type bridge", cni[0])
		w.begin()
		w.says(lab.Gateway, 1, "EgressRoute payments", "Node n2", cni[1]+" delivers DNS responses")
	}
}
