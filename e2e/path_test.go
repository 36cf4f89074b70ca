package e2e

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/election"
)

// Every way a CNI may masquerade that Sallyport can win against, before its rules or after them.
var masquerades = []struct {
	way  lab.Masquerade
	late bool
}{
	{}, // the lab's usual one, by iptables-nft
	{way: lab.MasqueradeIptablesLegacy, late: true},
	{way: lab.MasqueradeNft, late: true},
}

func TestPartnerSeesSelectedPodsAsTheVIP(t *testing.T) {
	t.Parallel()
	for _, m := range variants(1, masquerades) {
		name := string(cmp.Or(m.way, lab.MasqueradeIptablesNft))
		if m.late {
			name += " made later"
		}
		t.Run(name, func(t *testing.T) {
			w := start(t, lab.Options{Masquerade: m.way, MasqueradeLate: m.late, GatewayArgs: unhurried})
			if m.late {
				for j := 1; j <= w.Options.Nodes; j++ {
					w.must(w.Masquerade(j))
				}
			}
			holder := w.holder()
			for j := 1; j <= w.Options.Nodes; j++ {
				where := "another node"
				if j == holder {
					where = "the holder's own node"
				}
				t.Logf("from n%d, %s", j, where)
				w.seenEventually(selected(j), partner, theVIP)
				w.sees(selected(j), lab.PublicAddr, w.NodeIP(j)) // a destination of no route
				w.sees(unselected(j), lab.PublicAddr, w.NodeIP(j))
				w.http(selected(j))
				w.pings(selected(j), partner)
			}
			tr := w.startTraffic(1, 2, 3)
			w.stop(tr)
			w.noLeak()
			for j := 1; j <= w.Options.Nodes; j++ {
				w.expectLeaksFrom(j)
				if _, err := w.SeenAs(unselected(j), partner, 300e6); err == nil {
					t.Errorf("the partner admitted %s", unselected(j))
				}
			}
			w.await(func() error { // what was sent is on its way for as long as the machine is busy
				refused, err := w.Partner.Refused()
				if err == nil && len(refused) != w.Options.Nodes {
					err = fmt.Errorf("refused %+v, want each node's address once: the partner does not tell sources apart", refused)
				}
				return err
			})
		})
	}
}

func (w *world) http(pod string) {
	w.t.Helper()
	ctx := w.t.Context()
	code, body, err := w.Fetch(ctx, pod, fmt.Sprintf("http://%s:%d/", partner, lab.HTTPPort))
	w.must(err)
	if code != http.StatusOK || !strings.Contains(string(body), theVIP.String()) {
		w.t.Errorf("HTTP from %s: %d %q, want the VIP", pod, code, body)
	}
}

func TestTwoNetworks(t *testing.T) {
	t.Parallel()
	w := start(t, lab.Options{TwoNetworks: true, GatewayArgs: unhurried})
	for j := 1; j <= w.Options.Nodes; j++ {
		w.seenEventually(selected(j), partner, theVIP)
		w.sees(unselected(j), lab.PublicAddr, lab.OutsideAddr(j))
	}
	w.noLeak()
}

func TestGatewaysOnSomeNodesOnly(t *testing.T) {
	t.Parallel()
	w := start(t, lab.Options{Nodes: 5, GatewayNodes: []int{1, 3, 5}, PodsPerNode: 1, GatewayArgs: unhurried})
	for j := 1; j <= w.Options.Nodes; j++ {
		w.seenEventually(selected(j), partner, theVIP)
	}
	w.noLeak()
}

// Every lab is dual stack. Here the IPv6 addresses come first, as in clusters whose first
// family is IPv6, and the fast path is on.
func TestIPv4RoutesWorkWhereIPv6ComesFirst(t *testing.T) {
	t.Parallel()
	w := start(t, lab.Options{Nodes: 2, GatewayNodes: []int{1}, IPv6First: true, GatewayArgs: unhurried, AgentArgs: fastPath})
	for j := 1; j <= 2; j++ {
		w.seenEventually(selected(j), partner, theVIP)
		w.sees(unselected(j), lab.PublicAddr, lab.OutsideAddr(j))
		if s := w.status(lab.Agent, j); len(s.Problems) > 0 {
			t.Errorf("problems on n%d: %v", j, s.Problems)
		}
	}
	w.noLeak()
}

// Servers that admit clients by a port below 1024, as NFS does, admit them behind the VIP, too: the first
// keeps its port, and another pod with the same one gets a free one below 1024.
func TestPortsBelow1024StayBelow(t *testing.T) {
	t.Parallel()
	w := start(t, lab.Options{Nodes: 2, GatewayNodes: []int{1}, GatewayArgs: unhurried})
	const port = 1000
	for j := 1; j <= 2; j++ {
		w.seenEventually(selected(j), partner, theVIP)
		echo, err := w.StartEchoFrom(selected(j), port, partner, 20*time.Millisecond)
		w.must(err)
		w.await(func() error {
			for _, e := range echo.Report().Exchanges {
				if e.Answered.IsZero() {
					continue
				}
				if got := e.Source.Port(); e.Source.Addr() != theVIP || got == 0 || got > 1023 || (got == port) != (j == 1) {
					t.Errorf("port %d of pod %d is seen as %s", port, j, e.Source)
				}
				return nil
			}
			return fmt.Errorf("pod %d has no answer", j)
		})
	}
}

// Whichever program a node has, the tunnel follows the interface below it. That it would at the
// next look, which is up to half a minute away, helps with the first change at most.
func TestTheTunnelFollowsAnotherMTU(t *testing.T) {
	t.Parallel()
	const gateway, agent = 1, 2
	w := start(t, lab.Options{Nodes: 2, GatewayNodes: []int{gateway}, GatewayArgs: []string{"--timing", election.ForTests}})
	p, err := w.Program(lab.Agent, gateway)
	w.must(err)
	w.must(p.Kill())
	for _, j := range []int{gateway, agent} {
		ns, err := w.Namespace(lab.NodeName(j))
		w.must(err)
		for _, mtu := range []int{1480, 1500, 1490, 1500} {
			_, err := w.Exec(lab.NodeName(j), "ip", "link", "set", "eth0", "mtu", strconv.Itoa(mtu))
			w.must(err)
			w.await(func() error {
				return ns.Do(func() error {
					device, err := net.InterfaceByName(w.TunnelDevice())
					if err == nil && device.MTU != mtu-tunnel.Overhead {
						err = fmt.Errorf("n%d: with an MTU of %d the tunnel's is %d", j, mtu, device.MTU)
					}
					return err
				})
			})
		}
	}
}

// The partner must hear from the VIP, which is all it knows, that an answer is too large for the pod. The gateway says so
// where its own pods tell it the MTU, as in an everyday lab, and else the pod's node does.
func TestThePartnerHearsWhatPodsTake(t *testing.T) {
	t.Parallel()
	for name, start := range map[string]func(*testing.T, lab.Options, []side) *world{"from the gateway": startFor, "from the node": startPlain} {
		t.Run(name, func(t *testing.T) {
			partnerHearsWhatPodsTake(start(t, lab.Options{Nodes: 2, GatewayNodes: []int{1}}, families), 2)
		})
	}
}

func partnerHearsWhatPodsTake(w *world, node int) {
	pod, err := w.Pod(selected(node))
	w.must(err)
	out, err := w.Exec(lab.NodeName(node), "ip", "-o", "route", "get", pod.Addr.String())
	w.must(err)
	_, device, _ := strings.Cut(out, " dev ")
	_, err = w.Exec(lab.NodeName(node), "ip", "link", "set", strings.Fields(device)[0], "mtu", "1400")
	w.must(err)
	ns, err := w.Namespace(selected(node))
	w.must(err)
	for _, f := range families {
		w.seenEventually(selected(node), f.partner, f.vip)
		headers := 28
		if f.vip.Is6() {
			headers = 48
		}
		var conn net.Conn
		w.must(ns.Do(func() error {
			conn, err = net.Dial("udp", netip.AddrPortFrom(f.partner, lab.UDPPort).String())
			return err
		}))
		defer conn.Close()
		w.await(func() error {
			answer := make([]byte, 1500)
			if _, err := conn.Write(answer[:1398-headers]); err != nil { // it comes back with the VIP's address behind it
				return err
			}
			if err := conn.SetReadDeadline(time.Now().Add(time.Second)); err != nil {
				return err
			}
			n, err := conn.Read(answer)
			if err == nil && n+headers <= 1400 {
				err = fmt.Errorf("%s: the answer has %d bytes, which fit", f.name, n)
			}
			return err
		})
	}
}

// A node may forget a connection that the gateways know: by `conntrack -F`, or because
// the pod gave up and the partner's answer came late. What the partner sends then is of a
// connection that the partner seems to have begun, whose answers nobody would steer.
func TestAConnectionThatTheNodeForgotKeepsItsWay(t *testing.T) {
	t.Parallel()
	w := start(t, lab.Options{GatewayArgs: unhurried})
	forgot := map[*lab.Stream]time.Time{}
	for _, j := range []int{1, 2, 3} { // the holder's own node, and others
		pod := selected(j)
		w.seenEventually(pod, partner, theVIP)
		s, err := w.StartListening(pod, partner)
		w.must(err)
		w.must(s.KeepAlive(time.Second))
		_, err = w.Exec(lab.NodeName(j), "conntrack", "-D", "--zone", "0", "-p", "tcp",
			"-s", w.addrOf(pod).String(), "--sport", strconv.Itoa(int(s.Local().Port())))
		w.must(err)
		forgot[s] = time.Now()
	}
	for s, since := range forgot {
		w.await(func() error {
			// More than the partner sends without an acknowledgement.
			if n := len(s.Since(since).Exchanges); n < 200 {
				return errors.Join(fmt.Errorf("%d records since then", n), s.Broken())
			}
			return nil
		})
		s.Stop()
	}
	w.noLeak()
}

// The holder listens for agents at TCP 7966 of the VIP, which is a source port of SNAT too.
func TestAConnectionMayHaveTheAgentsPortAsItsSource(t *testing.T) {
	t.Parallel()
	w := start(t, lab.Options{Nodes: 2, GatewayNodes: []int{1}, GatewayArgs: unhurried})
	w.seenEventually(selected(2), partner, theVIP)
	ns, err := w.Namespace(selected(2))
	w.must(err)
	w.must(ns.Do(func() error {
		c, err := net.DialTCP("tcp", &net.TCPAddr{Port: 7966}, net.TCPAddrFromAddrPort(netip.AddrPortFrom(partner, lab.TCPPort)))
		if err != nil {
			return err
		}
		defer c.Close()
		seen, err := bufio.NewReader(c).ReadString('\n')
		if err == nil && seen != theVIP.String()+":7966\n" {
			err = fmt.Errorf("the partner has seen %q", seen)
		}
		return errors.Join(err, c.SetLinger(0)) // the lab is used again
	}))
}
