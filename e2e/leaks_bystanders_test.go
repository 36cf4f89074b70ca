package e2e

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/sallyport/sallyport/datapath/steer"
	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/snat"
)

// These tests put the rules that fail closed beside ordinary hosts, settings and edits.

const bystanderPort = 8080

// accepts makes a host of the lab complete TCP handshakes at bystanderPort.
func (w *world) accepts(host string) {
	w.in(host, func() error {
		l, err := net.Listen("tcp", fmt.Sprint(":", bystanderPort))
		if err == nil {
			w.t.Cleanup(func() { l.Close() })
		}
		return err
	})
}

// connectsInBothFamilies waits until a host reaches bystanderPort at the address and at its twin.
func (w *world) connectsInBothFamilies(from string, to netip.Addr) {
	w.t.Helper()
	for _, addr := range []netip.Addr{to, lab.Twin(to)} {
		w.await(func() error {
			c, err := w.Dial(from, netip.AddrPortFrom(addr, bystanderPort), time.Second)
			if err != nil {
				return fmt.Errorf("%s is cut off from %s: %w", from, addr, err)
			}
			return c.Close()
		})
	}
}

func addTwins(device string, p netip.Prefix) string {
	return fmt.Sprintf("ip address add %s dev %s; ip address add %s dev %[2]s nodad", p, device, lab.TwinRange(p))
}

func routeToEverything(vips ...netip.Addr) string {
	return fmt.Sprintf(`{vips: [%q, %q], namespaceSelector: {}, destinations: [{cidr: 0.0.0.0/0}, {cidr: "::/0"}]}`, vips[0], vips[1])
}

func TestBystanderSavesConnectionMarks(t *testing.T) {
	w := longLeakTest(t)
	w.createRoute(noTimestamp)
	w.runAgent()
	w.isSteered(selected(2))
	var streams []*lab.Stream
	for _, f := range families {
		s, err := w.StartStream(selected(2), f.public, 50*time.Millisecond)
		w.must(err)
		streams = append(streams, s)
	}
	w.nft("partner", fmt.Sprintf("table inet watch { chain wrong { type filter hook prerouting priority 0; tcp dport %d ip saddr != %s counter; tcp dport %[1]d ip6 saddr != %[3]s counter; }; }",
		lab.TCPPort, theVIP, theVIP6))
	noWrongSource := func() {
		if seen, _ := w.Exec("partner", "nft", "list table inet watch"); strings.Count(seen, "packets 0 ") != 2 {
			t.Fatalf("the partner has seen a wrong source:\n%s", seen)
		}
	}
	const policyRouting = "for t in iptables-nft ip6tables-nft; do $t -t mangle -A PREROUTING -j CONNMARK --restore-mark; $t -t mangle -A POSTROUTING -j CONNMARK --save-mark; done"
	w.shell("n2", policyRouting)
	for _, f := range families {
		w.await(func() error {
			defer noWrongSource()
			_, err := w.SeenAs(selected(2), f.public, time.Second)
			return err
		})
	}
	w.survive(streams)

	_, err := w.StartAgent(1)
	w.must(err)
	w.await(w.ready(lab.Agent, 1))
	w.shell("n1", policyRouting)
	dropped := func() uint64 { return w.dropped(lab.Gateway, 1)[snat.RefusedUnmarked].Packets }
	for _, f := range families {
		before := dropped()
		await.True(t, "the holder drops and reports a connection in "+f.name, func() bool {
			w.SeenAs(selected(2), f.public, 300*time.Millisecond)
			noWrongSource()
			return dropped() > before && strings.Contains(fmt.Sprint(w.status(lab.Gateway, 1).Problems), "overwritten the ct mark")
		})
	}
}

func TestBystanderNodeGetsTheChainsForMarksWithItsFirstSelectedPod(t *testing.T) {
	w := longLeakTest(t)
	hasChains := func(when string, want int) {
		t.Helper()
		chains, err := w.Exec("n2", "nft", "list chains")
		w.must(err)
		if got := strings.Count(chains, steer.BeforeMangle); got != want {
			t.Fatalf("%s, %d address families have the chains, want %d", when, got, want)
		}
	}
	w.createRoute(noTimestamp)
	w.must(w.Annotate(selected(2), ""))
	w.runAgent()
	hasChains("without a selected pod", 0)

	w.must(w.Annotate(selected(2), "public"))
	w.becomesSteered(selected(2))
	hasChains("with a selected pod", len(families))

	agent, err := w.Program(lab.Agent, 2)
	w.must(err)
	w.must(agent.Stop())
	w.must(w.Annotate(selected(2), ""))
	w.runAgent()
	hasChains("after a restart", len(families)) // removing a base chain would empty other programs' NFQUEUEs
}

func TestBystanderPublishesAPort(t *testing.T) {
	w := longLeakTest(t)
	bridge := netip.MustParsePrefix("172.17.0.1/24")
	container := netip.MustParsePrefix("172.17.0.2/24")
	port, err := w.PodPort(unselected(2))
	w.must(err)
	w.shell("n2", fmt.Sprintf("ip link add docker0 up type bridge; ip link set %s master docker0; %s", port, addTwins("docker0", bridge)))
	w.shell(unselected(2), fmt.Sprintf("ip address flush dev eth0 scope global; %s; ip route replace default via %s; ip route replace default via %s",
		addTwins("eth0", container), bridge.Addr(), lab.Twin(bridge.Addr())))
	w.nft("n2", fmt.Sprintf("table inet docker { chain published { type nat hook prerouting priority -100; tcp dport %d dnat ip to %s; tcp dport %[1]d dnat ip6 to %[3]s; }; }",
		bystanderPort, container.Addr(), lab.Twin(container.Addr())))
	w.accepts(unselected(2))
	pod, err := w.Pod(selected(2))
	w.must(err)
	handWritten := pod.Manifest()
	handWritten.UID = ""
	w.must(w.Manifests.WritePod(handWritten))
	w.must(w.Manifests.WriteRoute("public", routeToEverything(theVIP, theVIP6)))
	w.connectsInBothFamilies(selected(2), w.NodeIP(2)) // for the agent's first search
	w.runAgent()
	w.isSteered(selected(2))
	w.connectsInBothFamilies(selected(2), w.NodeIP(2))
	if found := w.status(lab.Agent, 2).WrongSources; len(found) > 0 {
		t.Errorf("a call to a published port counts as a leak: %v", found)
	}
}

func TestBystanderHearsBroadcasts(t *testing.T) {
	w := longLeakTest(t)
	w.shell("n2", "sysctl -w net.bridge.bridge-nf-call-iptables=1") // as Kubernetes sets it
	var neighbour *net.UDPConn
	w.in(unselected(2), func() (err error) {
		neighbour, err = net.ListenUDP("udp4", &net.UDPAddr{Port: bystanderPort})
		return err
	})
	defer neighbour.Close()
	w.must(w.Manifests.WriteRoute("public", routeToEverything(theVIP, theVIP6)))
	w.runAgent()
	w.isSteered(selected(2))
	await.True(t, "a broadcast reaches the pod's neighbour", func() bool {
		w.sendDatagram(selected(2), netip.AddrPortFrom(netip.MustParseAddr("255.255.255.255"), bystanderPort), []byte("hello"))
		w.must(neighbour.SetReadDeadline(time.Now().Add(time.Second)))
		_, err := neighbour.Read(make([]byte, 16))
		return err == nil
	})
}

func TestBystanderKeepsTheVIPOfADeletedRoute(t *testing.T) {
	w := longLeakTest(t)
	w.shell(lab.Router, "nft 'table inet silent { chain forward { type filter hook forward priority 0; tcp flags & rst == rst drop; }; }'")
	w.payAs(theVIP, theVIP6)
	w.must(w.Annotate(selected(2), "public,payments"))
	w.createRoute(noTimestamp)
	w.runAgent()
	w.isSteered(selected(2))
	ended := make(chan error, 2*len(families))
	var others []*lab.Stream
	for _, f := range families {
		s, err := w.StartStream(selected(2), f.partner, 50*time.Millisecond)
		w.must(err)
		others = append(others, s)
		for _, exchanges := range []int{1, 100} { // the second connection is on the fast path
			c, err := w.Dial(selected(2), tcpTo(f.public), 0)
			w.must(err)
			w.must(c.SetKeepAlive(false))
			t.Cleanup(func() { c.Close() })
			for range exchanges {
				w.transfer(c, c, 1000)
			}
			w.must(c.SetDeadline(time.Time{}))
			go func() {
				_, err := io.Copy(io.Discard, c)
				ended <- err
			}()
		}
	}
	w.deleteRoute()
	await.True(t, "the deleted route's connections have ended", func() bool { return len(ended) == cap(ended) })
	for range cap(ended) {
		if err := <-ended; !errors.Is(err, syscall.ECONNRESET) {
			t.Errorf("a connection ends with %v, and not with a reset", err)
		}
	}
	w.survive(others)
}

func TestBystanderGetsARetiredVIP(t *testing.T) {
	w := longLeakTest(t)
	_, err := w.StartAgent(1)
	w.must(err)
	w.must(w.gateway(1).Stop())
	w.shell("n1", addTwins("eth0", netip.PrefixFrom(theVIP, 24)))
	w.accepts("n1")
	w.connectsInBothFamilies(lab.Router, theVIP)
}

func TestBystanderIsNotTakenForAGateway(t *testing.T) {
	w := longLeakTest(t)
	w.createRoute(noTimestamp)
	w.runAgent()
	pod := w.addrOf(selected(2))
	const gpe = 8
	for family, to := range map[string]struct {
		node  netip.Addr
		reply []byte
	}{
		"ip":  {w.NodeIP(2), append(make([]byte, gpe+16), pod.AsSlice()...)},
		"ip6": {lab.Twin(w.NodeIP(2)), append(make([]byte, gpe+24), lab.Twin(pod).AsSlice()...)},
	} {
		counts := func(counter string, packets int) bool {
			listed, _ := w.Exec("n2", "nft", "list counter", family, steer.TableName, counter)
			return strings.Contains(listed, fmt.Sprintf("packets %d ", packets))
		}
		for _, payload := range [][]byte{nil, make([]byte, 100), to.reply} {
			w.sendDatagram(lab.Router, netip.AddrPortFrom(to.node, tunnel.DefaultConfig().Port), payload)
		}
		await.True(t, "all datagrams are dropped", func() bool { return counts(steer.UnknownSender, 3) })
		if !counts(steer.UnknownGateway, 1) {
			t.Errorf("%s: not just the packet for the pod counts as a gateway's", family)
		}
	}
}

func TestBlockLeavesItsNeighboursReachable(t *testing.T) {
	inAreaBlocks(t)
	t.Parallel()
	block := netip.MustParsePrefix("192.0.2.128/27")
	server := netip.MustParsePrefix("192.0.2.150/24")
	w := startBlocks(t, lab.Options{Blocks: map[netip.Addr]netip.Prefix{theVIP: block, theVIP6: lab.TwinRange(block)}}, 0)
	_, err := w.Exec(lab.Router, "sh", "-ec", addTwins("eth0", server))
	w.must(err)
	w.accepts(lab.Router)
	w.nft("n2", "table inet cni { chain identity { type filter hook prerouting priority -400; iifname cni0 meta mark set 0x10000; }; }")
	for _, j := range []int{1, 2} { // the holder and a standby
		w.connectsInBothFamilies(selected(j), server.Addr())
	}
	everything := routeToEverything(w.lastOfBlock(theVIP), w.lastOfBlock(theVIP6))
	w.must(w.Manifests.WriteRoute("payments", everything))
	isBlocked := func(pod, counter string) {
		t.Helper()
		held := func() uint64 { return w.dropped(lab.Agent, 1)[counter].Packets }
		for _, addr := range []netip.Addr{server.Addr(), lab.Twin(server.Addr())} {
			before := held()
			await.True(t, "the host is blocked for "+pod, func() bool {
				c, err := w.Dial(pod, netip.AddrPortFrom(addr, bystanderPort), time.Second)
				if err == nil {
					_ = c.Close()
				}
				return err != nil && held() > before
			})
		}
	}
	isBlocked(selected(1), steer.InBlock)
	_, err = w.AddPod(lab.PodSpec{Name: "without-route", Node: 1})
	w.must(err)
	w.connectsInBothFamilies("without-route", server.Addr())
	_, err = w.AddPod(lab.PodSpec{
		Name: "mistyped", Node: 1, Annotations: map[string]string{"sallyport.dev/egress-routes": "paymnts"},
	})
	w.must(err)
	isBlocked("mistyped", steer.NoRoute)
	everything = strings.Replace(everything, "{", "{exclusive: true, ", 1)
	w.must(w.Manifests.WriteRoute("payments", everything))
	isBlocked("without-route", steer.NotSelected)
	w.must(w.Manifests.WriteRoute("payments", strings.NewReplacer(
		"0.0.0.0/0", fmt.Sprintf("0.0.0.0/0, except: [%s/32]", server.Addr()),
		`"::/0"`, fmt.Sprintf(`"::/0", except: ["%s/128"]`, lab.Twin(server.Addr())),
	).Replace(everything)))
	w.connectsInBothFamilies(selected(1), server.Addr())
	w.connectsInBothFamilies("without-route", server.Addr())
}
