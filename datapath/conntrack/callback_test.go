package conntrack_test

import (
	"fmt"
	"net"
	"net/netip"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/datapath/flows"
)

// callPorts are those of the VIP that gateway a leads to one port of the pod.
const callPorts, calledPort = "443-444", 8443

// called has gateway a lead callers to a pod, which accepts them. Gateway b leads nobody there: what goes on there does so by
// its entry.
func (l *takeoverLab) called() (accept func() net.Conn, udp *net.UDPConn) {
	l.t.Helper()
	l.must(l.a, "nft", fmt.Sprintf(`table ip callbacks {
		chain pods { type nat hook prerouting priority dstnat; iif out ip daddr %s meta l4proto { tcp, udp } th dport %s dnat to %s:%d; }
	}`, vip, callPorts, podA, calledPort))
	var listener net.Listener
	l.do(l.pod, func() (err error) {
		if listener, err = net.Listen("tcp4", fmt.Sprint(podA, ":", calledPort)); err != nil {
			return err
		}
		l.t.Cleanup(func() { _ = listener.Close() })
		udp, err = net.ListenUDP("udp4", &net.UDPAddr{IP: net.ParseIP(podA), Port: calledPort})
		return err
	})
	l.t.Cleanup(func() { _ = udp.Close() })
	return func() net.Conn {
		l.t.Helper()
		c, err := listener.Accept()
		if err != nil {
			l.t.Fatal(err)
		}
		l.t.Cleanup(func() { _ = c.Close() })
		return c
	}, udp
}

// call opens a connection to a port of the VIP, from a port of the partner's that may have others.
func (l *takeoverLab) call(network string, from, to int) (caller net.Conn) {
	l.t.Helper()
	dialer := net.Dialer{Timeout: patience, LocalAddr: &net.TCPAddr{IP: net.ParseIP(server), Port: from}, Control: func(_, _ string, c syscall.RawConn) (err error) {
		_ = c.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_REUSEADDR, 1) })
		return err
	}}
	if network == "udp4" {
		dialer.LocalAddr = &net.UDPAddr{IP: net.ParseIP(server), Port: from}
	}
	l.do(l.server, func() (err error) {
		caller, err = dialer.Dial(network, fmt.Sprint(vip, ":", to))
		return err
	})
	l.t.Cleanup(func() { _ = caller.Close() })
	return caller
}

// replicate brings the VIP's flows to the other gateway as the holder's stream does, and moves the VIP there.
func (l *takeoverLab) replicate(want int) {
	l.t.Helper()
	scope := conntrack.Scope{VIP: vip, Zone: zone}
	var told []flows.Change
	l.do(l.a, func() error {
		all, err := scope.Flows()
		for _, f := range all {
			told = append(told, flows.Change{Op: flows.Put, Flow: f})
		}
		return err
	})
	if len(told) != want {
		l.t.Fatalf("the holder tells of %+v, want %d connections", told, want)
	}
	m, err := new(flows.Decoder).Decode(flows.Encode(flows.Message{Kind: flows.Snapshot, Changes: told}))
	if err != nil {
		l.t.Fatal(err)
	}
	l.do(l.b, func() error {
		w, err := conntrack.NewWriter()
		if err != nil {
			return err
		}
		defer w.Close()
		return scope.Apply(w, m.Changes, func(conntrack.Entry) time.Duration { return time.Hour })
	})
	there := map[conntrack.Tuple]conntrack.Tuple{}
	for _, e := range l.entries(l.b) {
		there[e.Original] = e.Reply
	}
	for _, e := range l.entries(l.a) {
		if there[e.Original] != e.Reply {
			l.t.Fatalf("%s is answered as %s there, want %s", e.Original, there[e.Original], e.Reply)
		}
	}
	l.route(l.b)
}

// Of two connections of each protocol the pod speaks first in one, and the caller in the other.
func TestACallbackGoesOnAtAnotherHost(t *testing.T) {
	l := newTakeover(t)
	accept, pod := l.called()
	// The pod cannot see both callers at one port, so that one has another there.
	one, first := l.call("tcp4", 40000, 443), accept()
	other, second := l.call("tcp4", 40000, 444), accept()
	if a, b := first.RemoteAddr().String(), second.RemoteAddr().String(); a != server+":40000" || a == b {
		t.Fatalf("the pod sees callers %s and %s", a, b)
	}
	phones := map[netip.AddrPort]net.Conn{}
	ring := func(at netip.AddrPort) {
		t.Helper()
		if _, err := phones[at].Write([]byte("ring")); err != nil {
			t.Fatal(err)
		}
		if _, seen, err := pod.ReadFromUDPAddrPort(make([]byte, 8)); err != nil || seen != at {
			t.Fatalf("the pod is called by %s, %v, want %s", seen, err, at)
		}
	}
	answer := func(at netip.AddrPort) {
		t.Helper()
		if _, err := pod.WriteToUDPAddrPort([]byte("hello"), at); err != nil {
			t.Fatal(err)
		}
		if _, err := phones[at].Read(make([]byte, 8)); err != nil { // its socket hears VIP:443 and nobody else
			t.Fatal(err)
		}
	}
	third, fourth := netip.MustParseAddrPort(server+":40000"), netip.MustParseAddrPort(server+":40001")
	for _, at := range []netip.AddrPort{third, fourth} {
		phones[at] = l.call("udp4", int(at.Port()), 443)
		ring(at)
		answer(at)
	}

	l.replicate(4)
	answer(third)
	ring(third)
	ring(fourth)
	answer(fourth)
	for _, d := range []struct{ from, to net.Conn }{{first, one}, {one, first}, {other, second}, {second, other}} {
		if err := say(d.from, d.to, "after the takeover"); err != nil {
			t.Fatal(err)
		}
	}
	if n := l.invalid(l.b); n != 0 {
		t.Errorf("%d packets were invalid, want none", n)
	}
}

// Who dials a Service of the host's that leads to a partner has an outgoing connection, and none that is replicated.
func TestACallbackIsToldFromAServicesConnection(t *testing.T) {
	caller, service, pod, partner := netip.MustParseAddr(server), netip.MustParseAddr("10.96.0.9"), netip.MustParseAddr(podA), netip.MustParseAddr(server)
	scope := conntrack.Scope{VIP: vip, Zone: zone, Mark: conntrack.Mark{Value: 0x100, Mask: 0xff00}}
	tuple := func(src, dst netip.Addr, from, to uint16) conntrack.Tuple {
		return conntrack.Tuple{Src: src, Dst: dst, SrcPort: from, DstPort: to, Protocol: unix.IPPROTO_TCP}
	}
	for _, c := range []struct {
		name            string
		original, reply conntrack.Tuple
		mark            uint32
		told            bool
		pod             netip.Addr
	}{
		{"outgoing", tuple(pod, partner, 40000, 443), tuple(partner, vip, 443, 40000), 0x100, true, pod},
		{"outgoing by a Service", tuple(pod, service, 40000, 80), tuple(partner, vip, 443, 40000), 0x100, false, pod},
		{"a callback", tuple(caller, vip, 40000, 443), tuple(pod, caller, 8443, 40000), 0x100, true, pod},
		{"a callback whose caller has another port for the pod", tuple(caller, vip, 40000, 443), tuple(pod, caller, 8443, 1024), 0x100, true, pod},
		{"a callback to another VIP", tuple(caller, service, 40000, 443), tuple(pod, caller, 8443, 40000), 0x100, false, pod},
		{"a callback of another mark", tuple(caller, vip, 40000, 443), tuple(pod, caller, 8443, 40000), 0x200, false, pod},
		{"to the VIP itself", tuple(caller, vip, 40000, 443), tuple(vip, caller, 443, 40000), 0x100, false, caller},
	} {
		e := conntrack.Entry{Original: c.original, Reply: c.reply, Zone: zone, Mark: c.mark, Status: conntrack.SeenReply, TCPState: conntrack.TCPEstablished}
		f, told := scope.Flow(&e)
		if told != c.told || e.Pod() != c.pod {
			t.Errorf("%s: told %t, of pod %s", c.name, told, e.Pod())
		}
		if !told {
			continue
		}
		if back := scope.Entry(f); back.Original != e.Original || back.Reply != e.Reply || f.Pod() != c.pod {
			t.Errorf("%s: %+v became %+v", c.name, e, back)
		}
	}
}
