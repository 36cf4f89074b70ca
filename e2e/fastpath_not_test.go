package e2e

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/gateway/audit"
)

// lacks waits until a program says that it has no fast path, and why.
func (w *world) lacks(role lab.Role, j int, words ...string) {
	w.t.Helper()
	w.says(role, j, append([]string{"Node " + lab.NodeName(j), "--fast-path", "all packets pass netfilter"}, words...)...)
	if f := w.status(role, j).FastPath; f == nil || f.On || f.Flows > 0 {
		w.t.Errorf("the %s of n%d says of its fast path: %+v", role, j, f)
	}
}

// Without the right to load BPF programs both say so, and everything else works.
func TestWithoutTheRightToLoadProgramsAllPassNetfilter(t *testing.T) {
	t.Parallel()
	w := newWorld(t, lab.Options{Nodes: 2, GatewayNodes: []int{1}, AgentArgs: fastPath, GatewayArgs: slices.Concat(unhurried, fastPath)})
	const rights = "bpf,-sys_admin" // which stands for all that it once was
	_, err := w.StartWithout(rights, lab.Gateway, 1)
	w.must(err)
	for j := 1; j <= 2; j++ {
		_, err := w.StartWithout(rights, lab.Agent, j)
		w.must(err)
	}
	w.awaitReady()
	w.lacks(lab.Gateway, 1, "it needs the capabilities BPF and NET_ADMIN")
	w.lacks(lab.Agent, 2, "it needs the capabilities BPF and NET_ADMIN")
	w.seenEventually(selected(2), partner, theVIP)
	stream := w.startContent(selected(2), partner)
	stream.goesOn()
	stream.stop()
	w.noLeak()
}

// What IPsec would encrypt does not go past it: with any policy on a gateway's host all packets pass netfilter, and
// one that is made while connections go beside is found.
func TestIPsecOnAGatewaysHostKeepsAllToNetfilter(t *testing.T) {
	t.Parallel()
	w := newWorld(t, lab.Options{Nodes: 2, GatewayNodes: []int{1}, AgentArgs: fastPath, GatewayArgs: slices.Concat(unhurried, fastPath)})
	policy := func(verb string) {
		_, err := w.Exec(lab.NodeName(1), "ip", "xfrm", "policy", verb, "src", "192.0.2.1/32", "dst", "198.51.100.0/24", "dir", "out")
		w.must(err)
	}
	policy("add")
	w.must(w.StartAll())
	w.awaitReady()
	w.seenEventually(selected(2), partner, theVIP)
	stream := w.startContent(selected(2), partner)
	w.lacks(lab.Gateway, 1, "IPsec")
	w.goesBeside(2)
	n := 0
	changed := func(done func() bool) {
		w.t.Helper()
		w.await(func() error { // it looks when a view comes, after a while
			n++
			w.must(w.Manifests.WriteNamespace(fmt.Sprint("other-", n%2), map[string]string{"n": fmt.Sprint(n)}, nil))
			if !done() {
				return errors.New("the gateway has not looked")
			}
			return nil
		})
	}
	on := func() bool {
		f := w.status(lab.Gateway, 1).FastPath
		return f != nil && f.On
	}
	policy("delete")
	changed(on)
	w.passesBeside(1)
	policy("add")
	changed(func() bool { return !on() })
	w.lacks(lab.Gateway, 1, "IPsec")
	stream.goesOn()
	before := w.status(lab.Gateway, 1).FastPath
	stream.goesOn()
	if now := w.status(lab.Gateway, 1).FastPath; now.PacketsOut != before.PacketsOut || now.PacketsIn != before.PacketsIn {
		t.Errorf("%+v went beside netfilter past IPsec, before %+v", *now, *before)
	}
	state, err := w.HostState(lab.NodeName(1))
	w.must(err)
	for _, s := range state {
		if s.Title == "tcx" && strings.Contains(s.Text, "sally_replies") {
			t.Errorf("the programs are there: %s", s.Text)
		}
	}
	stream.stop()
	w.noLeak()
}

// What is audited passes netfilter on gateways that have a fast path: the record has every packet. When the route is
// not audited any more its connections go beside, and when it is again they do not.
func TestWhatIsAuditedDoesNotGoBesideNetfilter(t *testing.T) {
	t.Parallel()
	w := newAuditor(t, lab.Options{Nodes: 2, GatewayNodes: alone.GatewayNodes, AgentArgs: fastPath, GatewayArgs: slices.Concat(alone.GatewayArgs, fastPath)},
		"c.jsonl", []string{"netfilter/nf_conntrack_acct=1", "netfilter/nf_conntrack_udp_timeout=3",
			"netfilter/nf_conntrack_udp_timeout_stream=3", "netfilter/nf_conntrack_tcp_timeout_time_wait=1"})
	pod := selected(2)
	w.seenEventually(pod, partner, theVIP)
	stream, u := w.startContent(pod, partner), w.talk(pod, 21002)
	const least = 200
	var seen string
	for range least {
		seen = u.ask()
	}
	stream.goesOn()
	at, port := time.Now(), stream.source()
	stream.stop()
	w.must(stream.conn.Close())
	w.goesBesideNot(1)
	w.await(func() error { // looking makes the kernel remove what has expired
		out, err := w.Exec(lab.NodeName(1), "conntrack", "-L", "--zone", strconv.Itoa(gatewayZone), "-s", w.addrOf(pod).String())
		if err == nil && !strings.Contains(out, " 0 flow entries") {
			err = fmt.Errorf("connections that nobody uses are still there: %s", out)
		}
		return err
	})
	w.expect(at, portIn(t, seen), "udp", pod, func(r audit.Record) bool {
		return r.Event == audit.EndEvent && r.Counted && r.Sent.Packets >= least && r.Sent.Bytes == 29*r.Sent.Packets && // one may be asked twice
			r.Received.Packets == r.Sent.Packets && r.Received.Bytes == (29+uint64(len(seen)))*r.Received.Packets
	}, 1)
	carried := uint64(stream.sent.Load())
	w.expect(at, port, "tcp", pod, func(r audit.Record) bool {
		return r.Event == audit.EndEvent && r.Counted && r.Sent.Bytes > carried && r.Received.Bytes > carried
	}, 1)

	w.must(w.Manifests.WriteRoute("payments", payments))
	s := w.speaker(pod)
	w.speak(s, func() error {
		if f := w.besideAt(1); f.PacketsOut < 100 || f.PacketsIn < 100 {
			return fmt.Errorf("%+v went beside netfilter", f)
		}
		return nil
	})
	w.must(w.Manifests.WriteRoute("payments", audited))
	w.speak(s, func() error {
		if n := w.remembered(1, pod); n > 0 {
			return fmt.Errorf("%d connections are still remembered", n)
		}
		return nil
	})
	before, sent := w.besideAt(1), 0
	w.speak(s, func() error {
		if sent++; sent < 20 {
			return errors.New("not yet enough")
		}
		return nil
	})
	if now := w.besideAt(1); now.PacketsOut != before.PacketsOut || now.PacketsIn != before.PacketsIn {
		t.Errorf("%+v of an audited route went beside netfilter, before %+v", now, before)
	}
}

// goesBesideNot demands that nothing went beside netfilter on a gateway that can have it do so.
func (w *world) goesBesideNot(j int) {
	w.t.Helper()
	if f := w.besideAt(j); f.PacketsOut+f.PacketsIn > 0 || f.Flows > 0 {
		w.t.Errorf("%+v went beside netfilter", f)
	}
}

// What the network says of packets that went beside netfilter reaches their pod: that they are too large for the
// gateway's way out, or for one behind it, and that their time to live was over, wherever that was. What has IP
// options passes netfilter. A reset ends a connection on both sides, whoever sends it.
func TestErrorsOfWhatGoesBesideNetfilterReachThePod(t *testing.T) {
	t.Parallel()
	w := newWorld(t, lab.Options{TwoNetworks: true, Nodes: 2, GatewayNodes: []int{1}, AgentArgs: fastPath, GatewayArgs: slices.Concat(unhurried, fastPath)})
	w.must(w.Annotate(unselected(2), "payments"))
	w.begin()
	pod := selected(2)
	w.seenEventually(pod, partner, theVIP)
	w.seenEventually(unselected(2), partner, theVIP)
	s := w.option(w.speaker(pod), unix.IP_RECVERR, 1)
	w.carried(s)

	before := w.beside(2).PacketsOut
	raw, err := s.SyscallConn()
	w.must(err)
	options := func(b string) {
		w.must(errors.Join(raw.Control(func(fd uintptr) { err = unix.SetsockoptString(int(fd), unix.IPPROTO_IP, unix.IP_OPTIONS, b) }), err))
	}
	options("\x01\x01\x01\x01")
	for range 20 {
		w.await(func() error { return ask(s, []byte("with options")) })
	}
	if now := w.beside(2).PacketsOut; now != before {
		t.Errorf("%d packets with options went beside netfilter", now-before)
	}
	options("")
	for hop, where := range []string{"the pod's node", "the gateway", "the router"} {
		w.carried(s)
		w.option(s, unix.IP_TTL, hop+1)
		before := []uint64{w.beside(2).PacketsOut, w.besideAt(1).PacketsOut, 0}
		w.await(func() error {
			err := ask(s, []byte(where))
			if err == nil {
				t.Fatalf("what was past its time to live at %s is answered", where)
			}
			if !errors.Is(err, unix.EHOSTUNREACH) {
				return fmt.Errorf("past its time to live at %s: %w", where, err)
			}
			return nil
		})
		if after := []uint64{w.beside(2).PacketsOut, w.besideAt(1).PacketsOut, 0}; after[hop] != before[hop] {
			t.Errorf("%s: %d packets whose time to live was over went beside netfilter", where, after[hop]-before[hop])
		}
		w.option(s, unix.IP_TTL, 64)
	}

	stream := w.startContent(unselected(2), partner)
	w.option(s, unix.IP_MTU_DISCOVER, unix.IP_PMTUDISC_DO)
	for _, narrow := range []struct {
		mtu   int
		links [][2]string
	}{
		{1400, [][2]string{{lab.NodeName(1), "eth0"}, {lab.Router, "eth0"}}},
		{1300, [][2]string{{lab.Router, "eth1"}, {lab.PartnerHost, "eth0"}}}, // some kernels learn no MTU below 1280
	} {
		w.carried(s)
		stream.goesOn()
		for _, l := range narrow.links {
			_, err := w.Exec(l[0], "ip", "link", "set", l[1], "mtu", fmt.Sprint(narrow.mtu))
			w.must(err)
		}
		w.await(func() error {
			err := ask(s, make([]byte, narrow.mtu+50-28)) // which fitted before
			if !errors.Is(err, unix.EMSGSIZE) {
				return fmt.Errorf("50 bytes more than the %d that fit: %v", narrow.mtu, err)
			}
			return nil
		})
		var mtu int
		w.must(errors.Join(raw.Control(func(fd uintptr) { mtu, err = unix.GetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_MTU) }), err))
		if mtu != narrow.mtu {
			t.Errorf("the pod learnt an MTU of %d, want %d", mtu, narrow.mtu)
		}
		stream.goesOn()
		w.passesBeside(1)
	}
	stream.stop()
	for _, by := range []string{"pod", "partner"} {
		w.resets(pod, by)
	}
	w.noLeak()
}

// carried waits until a hundred more of the datagrams went beside netfilter on both hosts.
func (w *world) carried(s *net.UDPConn) {
	w.t.Helper()
	node, gateway := w.beside(2), w.besideAt(1)
	w.await(func() error {
		for range 20 {
			_ = ask(s, []byte("hello"))
		}
		if n, g := w.beside(2), w.besideAt(1); n.PacketsOut < node.PacketsOut+100 || g.PacketsIn < gateway.PacketsIn+100 {
			return fmt.Errorf("n2 %+v, n1 %+v, before %+v and %+v", n, g, node, gateway)
		}
		return nil
	})
}

func (w *world) option(c *net.UDPConn, option, value int) *net.UDPConn {
	w.t.Helper()
	raw, err := c.SyscallConn()
	w.must(err)
	w.must(errors.Join(raw.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, option, value) }), err))
	return c
}

// ask sends a datagram and waits for its answer, or for an error.
func ask(c *net.UDPConn, what []byte) error {
	if _, err := c.Write(what); err != nil {
		return err
	}
	_ = c.SetReadDeadline(time.Now().Add(300 * time.Millisecond))
	for answer := make([]byte, 2048); ; {
		if n, err := c.Read(answer); err != nil || bytes.HasPrefix(answer[:n], what) {
			return err
		}
	}
}

// resets has one side abort a connection that goes beside netfilter, and demands that the other hears of it.
func (w *world) resets(pod, by string) {
	w.t.Helper()
	ns, err := w.Namespace(lab.PartnerHost)
	w.must(err)
	at := netip.AddrPortFrom(partner, 9100)
	var listening net.Listener
	w.must(ns.Do(func() error { listening, err = net.Listen("tcp4", at.String()); return err }))
	defer listening.Close()
	inside, err := w.Dial(pod, at, 0)
	w.must(err)
	defer inside.Close()
	accepted, err := listening.Accept()
	w.must(err)
	outside := accepted.(*net.TCPConn)
	defer outside.Close()
	before := w.besideAt(1)
	buf := make([]byte, 1<<10)
	w.await(func() error { // to and fro
		for range 20 {
			for _, way := range [][2]*net.TCPConn{{inside, outside}, {outside, inside}} {
				if _, err := way[0].Write(buf[:1]); err != nil {
					return err
				}
				if _, err := way[1].Read(buf); err != nil {
					return err
				}
			}
		}
		if now := w.besideAt(1); now.PacketsOut < before.PacketsOut+100 || now.PacketsIn < before.PacketsIn+100 {
			return fmt.Errorf("%+v, before %+v", now, before)
		}
		return nil
	})
	aborts, hears := inside, outside
	if by == "partner" {
		aborts, hears = outside, inside
	}
	w.must(aborts.SetLinger(0))
	w.must(aborts.Close())
	if _, err := hears.Read(buf); !errors.Is(err, unix.ECONNRESET) {
		w.t.Errorf("the %s reset the connection, and the other side read %v", by, err)
	}
}
