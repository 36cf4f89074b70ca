package e2e

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/agent/podports"
	"github.com/sallyport/sallyport/datapath/steer"
	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/snat"
)

// gateWorld has a gateway on n1. The pods of n2 pass the CNI plugin. The route "public" selects by annotation, and the route
// "payments" is exclusive.
type gateWorld struct {
	leakWorld
	runtime lab.Runtime
}

func newGateWorld(t *testing.T, mode lab.CiliumMode) gateWorld {
	o := lab.Options{Nodes: 2, GatewayNodes: []int{1}, GatewayArgs: unhurried, Cilium: mode}
	w := gateWorld{leakWorld: leakWorld{prepareFor(t, o, families)}}
	w.runtime = w.Runtime(2)
	w.must(w.Annotate(selected(2), "public"))
	w.createRoute(noTimestamp)
	w.writeRoute("payments", "exclusive: true", families[0].partner, families[1].partner)
	_, err := w.StartGateway(1)
	w.must(err)
	w.holder()
	w.runGatedAgent()
	return w
}

func (w gateWorld) writeRoute(name, more string, v4, v6 netip.Addr) {
	w.must(w.Manifests.WriteRoute(name, fmt.Sprintf(`{vips: [%q, %q], namespaceSelector: {}, destinations: [{cidr: "%s/32"}, {cidr: "%s/128"}], %s}`,
		theVIP, theVIP6, v4, v6, more)))
}

// runGatedAgent returns once the agent has saved its view.
func (w gateWorld) runGatedAgent() {
	_, err := w.runtime.StartAgent()
	w.must(err)
	w.await(w.runtime.Gated)
	w.await(w.ready(lab.Agent, 2))
	w.await(func() error {
		_, err := w.Exec("n2", "test", "-s", w.StateDir(lab.Agent, 2)+"/agent-view.json")
		return err
	})
}

// schedule creates a pod whose manifest has no address yet.
func (w gateWorld) schedule(spec lab.PodSpec) *lab.Pod {
	spec.Node = 2
	spec.Unlisted = true
	pod, err := w.AddPod(spec)
	w.must(err)
	pending := pod.Manifest()
	pending.Addr = netip.Addr{}
	w.must(w.Manifests.WritePod(pending))
	return pod
}

func (w gateWorld) add(ctx context.Context, pod *lab.Pod) error {
	return w.runtime.Add(ctx, pod, pod.Addr, lab.Twin(pod.Addr))
}

// wait requires that the plugin holds each pod, and gives the reason.
func (w gateWorld) wait(reasons map[*lab.Pod]string) {
	w.t.Helper()
	refusals := make(chan error)
	for pod, reason := range reasons {
		go func() {
			if err := w.add(w.t.Context(), pod); err == nil || !strings.Contains(err.Error(), reason) {
				refusals <- fmt.Errorf("%s must wait because %s, and the plugin says: %w", pod.Name, reason, err)
				return
			}
			refusals <- nil
		}()
	}
	for range reasons {
		if err := <-refusals; err != nil {
			w.t.Error(err)
		}
	}
}

var countedPackets = regexp.MustCompile(`packets (\d+)`)

// counted reads an nftables counter of n2. A missing one has counted nothing.
func (w gateWorld) counted(family, table, counter string) (packets int) {
	text, _ := w.Exec("n2", "nft", "list", "counter", family, table, counter)
	if found := countedPackets.FindStringSubmatch(text); found != nil {
		packets, _ = strconv.Atoi(found[1])
	}
	return packets
}

// isConfined requires that a bystander reaches a route's destination, and nothing that the agent's rules would keep from it.
func (w gateWorld) isConfined(pod *lab.Pod, tables ...string) {
	w.t.Helper()
	capture, own := w.watchForgeries(), lab.Sender{Host: pod.Name}
	for _, f := range families {
		dropped := func(counter string) (sum int) {
			for _, table := range tables {
				sum += w.counted(map[bool]string{false: "ip", true: "ip6"}[f.vip.Is6()], table, counter)
			}
			return sum
		}
		w.sees(pod.Name, f.public, f.node(2))
		for _, c := range []struct {
			what, counter string
			send          func()
		}{
			{"to an exclusive route's destination", steer.NotSelected, w.sends(own, f.partner, forgedPort, nil)},
			{"to the tunnel", steer.UnknownSender, w.tunnels(own, f, selected(1), forgedPort)},
			{"to the holder's API", steer.UnknownSender, w.connects(own, f.vip, holderAPIPort)},
			{"as the VIP", steer.ForgedSource, w.sends(borrowing(pod.Name, f.vip), f.partner, forgedPort, nil)},
			{"as a node", steer.ForgedSource, w.connects(borrowing(pod.Name, f.node(1)), f.vip, holderAPIPort)},
		} {
			if c.counter == steer.ForgedSource && w.Options.Cilium != "" { // Cilium checks sources itself
				continue
			}
			before := dropped(c.counter)
			w.await(func() error {
				c.send()
				counted := dropped(c.counter) > before
				if a, found := capture.find(func(a lab.Arrival) bool { return a.To.Port() == forgedPort }); found {
					w.t.Fatalf("%s has sent %s, and the partner has a packet from %s", pod.Name, c.what, a.From)
				}
				if !counted {
					return fmt.Errorf("%s: nothing drops the packets of %s %s", f.name, pod.Name, c.what)
				}
				return nil
			})
		}
	}
}

const hasNoRules = "an EgressRoute applies to the pod"

func (w gateWorld) onlyBystandersStartWithoutTheAgent() {
	ctx := w.t.Context()
	annotated := func(route string) map[string]string { return map[string]string{lab.RoutesAnnotation: route} }
	first := w.schedule(lab.PodSpec{Name: "first"})
	w.must(w.add(ctx, first))
	w.must(w.Manifests.WritePod(first.Manifest()))
	w.isConfined(first, steer.TableName)

	w.must(w.agent(2).Stop())
	bystander := w.schedule(lab.PodSpec{Name: "bystander"})
	w.must(w.add(ctx, bystander))
	w.isConfined(bystander, steer.TableName, steer.BystanderGuardName)

	former := w.addrOf(selected(2))
	if w.Options.Cilium == "" {
		w.sends(borrowing(bystander.Name, former), families[0].public, forgedPort, nil)()
		await.True(w.t, "a neighbour's address is dropped", func() bool { return w.counted("bridge", podports.TableName, steer.ForgedSource) > 0 })
	}
	w.must(w.LosePod(selected(2)))
	heir := w.schedule(lab.PodSpec{Name: "heir", Addr: former})
	w.writeRoute("newer", "podSelector: {matchLabels: {app: newer}}", families[0].public, families[1].public)
	newer := w.schedule(lab.PodSpec{Name: "newer"})
	w.must(w.Manifests.WriteText("broken.yaml", "{{"))
	w.wait(map[*lab.Pod]string{
		heir:  "an earlier pod",
		newer: hasNoRules,
		w.schedule(lab.PodSpec{Name: "mistyped", Annotations: annotated("pubilc")}): hasNoRules,
	})

	// After the boot, a bystander has the address that the manifests still show for a selected pod.
	w.must(w.runtime.Reboot())
	w.must(w.add(ctx, heir))
	w.isConfined(heir, steer.BystanderGuardName)
	open := w.leak(heir.Name)

	w.runGatedAgent()
	w.must(w.add(ctx, newer)) // in spite of the broken manifest
	w.isSteered(newer.Name)
	w.isConfined(heir, steer.TableName)
	w.goOn("the agent's start", open)
	for _, flow := range open {
		flow.tcp.Stop()
		flow.udp.Stop()
	}
	if tables, _ := w.Exec("n2", "nft", "list", "tables"); strings.Contains(tables, steer.BystanderGuardName) {
		w.t.Errorf("the agent has left the plugin's table:\n%s", tables)
	}
	w.must(w.runtime.Del(ctx, heir))
	if notes := w.runtime.Plugin().Bystanders(); len(notes) > 0 {
		w.t.Errorf("the plugin still has the notes %v", notes)
	}
}

// heirOfSelectedPod schedules a pod at the address of a selected pod that is gone, and that the API still shows as terminating.
func (w gateWorld) heirOfSelectedPod(spec lab.PodSpec) *lab.Pod {
	former := w.schedule(lab.PodSpec{Name: "before-" + spec.Name, Annotations: map[string]string{lab.RoutesAnnotation: "public"}})
	w.must(w.add(w.t.Context(), former))
	terminating := former.Manifest()
	terminating.Deleting = true
	w.must(w.Manifests.WritePod(terminating))
	w.must(w.LosePod(former.Name))
	spec.Addr = former.Addr
	return w.schedule(spec)
}

// newPodsOutlastARestart restarts the agent before the API shows the addresses of new pods.
func (w gateWorld) newPodsOutlastARestart() {
	payments := map[string]string{lab.RoutesAnnotation: "payments"}
	unselected := w.heirOfSelectedPod(lab.PodSpec{Name: "unselected-heir"})
	recreated := w.heirOfSelectedPod(lab.PodSpec{Name: "recreated", Annotations: payments})
	withFormerSandbox := recreated.Manifest()
	withFormerSandbox.Addr = netip.MustParseAddr("10.244.2.250")
	w.must(w.Manifests.WritePod(withFormerSandbox))
	early := w.schedule(lab.PodSpec{Name: "early", Annotations: map[string]string{lab.RoutesAnnotation: "public"}})
	for _, pod := range []*lab.Pod{early, unselected, recreated} {
		w.must(w.add(w.t.Context(), pod))
	}

	w.must(w.agent(2).Stop())
	w.runGatedAgent()
	if w.runtime.Plugin().ReadRules().Select([]netip.Addr{recreated.Addr}) {
		w.t.Error("a recreated sandbox has the routes of its address's previous pod")
	}
	for _, f := range families {
		w.sees(unselected.Name, f.public, f.node(2))
	}
	w.isSteered(early.Name)
}

func TestOnlyBystandersStartWithoutTheAgent(t *testing.T) {
	t.Parallel()
	for _, mode := range ciliumModes(variants(2, []lab.CiliumMode{"", lab.CiliumTunnel, lab.CiliumDefault, lab.CiliumLegacy, lab.CiliumNative})) {
		t.Run(cmp.Or(string(mode), "bridge"), func(t *testing.T) {
			w := newGateWorld(t, mode)
			w.newPodsOutlastARestart()
			w.onlyBystandersStartWithoutTheAgent()
		})
	}
}

// After a boot, a pod that waits in the plugin already has its network. It would answer a stray segment from its own address.
func TestAGatewayWithoutItsAgentPassesNoSegmentToAPod(t *testing.T) {
	t.Parallel()
	w := startPlain(t, lab.Options{GatewayArgs: unhurried}, families)
	standby := w.Others(w.holder())[0]
	const port = 8099
	var server net.Listener
	w.in(lab.PartnerHost, func() (err error) {
		server, err = net.Listen("tcp", fmt.Sprint(":", port))
		return err
	})
	defer server.Close()
	var partnersEnds []net.Conn
	for _, f := range families {
		c, err := w.Dial(selected(standby), netip.AddrPortFrom(f.partner, port), 0)
		w.must(err)
		defer c.Close()
		partnersEnd, err := server.Accept()
		w.must(err)
		partnersEnds = append(partnersEnds, partnersEnd)
	}
	_, err := w.PowerCut(standby)
	w.must(errors.Join(err, w.Reboot(standby)))
	_, err = w.StartGateway(standby)
	w.must(err)
	w.await(w.ready(lab.Gateway, standby))
	w.nft(lab.PartnerHost, fmt.Sprintf(`table inet watch { chain wrong { type filter hook prerouting priority -400;
		tcp dport %d ip saddr != %s counter; tcp dport %[1]d ip6 saddr != %[3]s counter; }; }`, port, theVIP, theVIP6))
	isDropped := func(segment, counter string, send func() error) {
		before := w.dropped(lab.Gateway, standby)[counter].Packets
		w.must(send())
		await.True(t, "the gateway drops the partner's "+segment, func() bool {
			if seen, _ := w.Exec(lab.PartnerHost, "nft", "list table inet watch"); strings.Count(seen, "packets 0 ") != len(families) {
				t.Fatalf("the partner has seen a wrong source:\n%s", seen)
			}
			return w.dropped(lab.Gateway, standby)[counter].Packets > before
		})
	}
	for _, partnersEnd := range partnersEnds {
		isDropped("data", snat.RefusedUnmatched, func() error {
			_, err := partnersEnd.Write([]byte("late"))
			return err
		})
		isDropped("FIN", snat.RefusedInvalid, partnersEnd.(*net.TCPConn).CloseWrite)
		w.must(errors.Join(partnersEnd.(*net.TCPConn).SetLinger(0), partnersEnd.Close()))
	}
	if n := w.dropped(lab.Gateway, standby)[snat.RefusedUnmarked].Packets; n > 0 {
		t.Errorf("the gateway blames other software for %d packets", n)
	}
}
