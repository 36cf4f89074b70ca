package e2e

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/await"

	"github.com/cilium/ebpf"

	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/host/status"
)

var fastPath = []string{"--fast-path"}

// enough packets show that a connection goes beside netfilter.
const enough = 100

// fastPathOf awaits that a program's fast path is on, and returns its counters. An agent loads it after it has become ready.
func (w *world) fastPathOf(role lab.Role, j int) (counters status.FastPath) {
	w.t.Helper()
	w.await(func() error {
		s := w.status(role, j)
		if s.FastPath == nil || !s.FastPath.On {
			return fmt.Errorf("the fast path of the %s of n%d is off: %+v, %v", role, j, s.FastPath, s.Problems)
		}
		counters = *s.FastPath
		return nil
	})
	return counters
}

// besideAt gives what a gateway says that went beside netfilter.
func (w *world) besideAt(j int) status.FastPath {
	w.t.Helper()
	return w.fastPathOf(lab.Gateway, j)
}

// passesBeside waits until enough packets more went each way through the gateway of a node, and looks that
// its route counts them.
func (w *world) passesBeside(j int) {
	w.t.Helper()
	before := w.besideAt(j)
	w.await(func() error {
		s := w.status(lab.Gateway, j)
		if now := s.FastPath; now == nil || now.PacketsOut < before.PacketsOut+enough || now.PacketsIn < before.PacketsIn+enough {
			return fmt.Errorf("the gateway of n%d: %+v, before %+v", j, now, before)
		}
		if s.Routes[0].Traffic.Packets < s.FastPath.PacketsOut+s.FastPath.PacketsIn {
			w.t.Errorf("the route had %d packets, %+v of them beside netfilter", s.Routes[0].Traffic.Packets, *s.FastPath)
		}
		return nil
	})
}

// beside gives what an agent says that went beside netfilter.
func (w *world) beside(j int) status.FastPath {
	w.t.Helper()
	return w.fastPathOf(lab.Agent, j)
}

// goesBeside waits until enough packets more went each way.
func (w *world) goesBeside(j int) {
	w.t.Helper()
	before := w.beside(j)
	w.await(func() error {
		if now := w.beside(j); now.PacketsOut < before.PacketsOut+enough || now.PacketsIn < before.PacketsIn+enough {
			return fmt.Errorf("n%d: %+v, before %+v", j, now, before)
		}
		return nil
	})
}

// bulk sends as much as it can until it is stopped, which tells what broke it.
func (w *world) bulk(pod string) (stop func() error) {
	w.t.Helper()
	c, err := w.Dial(pod, netip.AddrPortFrom(partner, lab.DiscardPort), 0)
	w.must(err)
	broke := make(chan error, 1)
	go func() {
		buf := make([]byte, 1<<16)
		for {
			if _, err := c.Write(buf); err != nil {
				broke <- err
				return
			}
		}
	}()
	return func() error {
		select {
		case err := <-broke:
			return err
		default:
			c.Close()
			await.From(w.t, broke)
			return nil
		}
	}
}

// Bulk TCP, streams and datagrams go beside netfilter, from the holder's own node and from others,
// behind a bridge and behind a route, and nobody loses anything when the VIP moves or an
// agent dies. What conntrack calls invalid is dropped, as kube-proxy does.
func TestEstablishedConnectionsGoBesideNetfilter(t *testing.T) {
	t.Parallel()
	w := start(t, lab.Options{AgentArgs: fastPath, GatewayArgs: slices.Concat(unhurried, fastPath)})
	w.watchARP()
	holder := w.holder()
	w.must(w.RoutePod(selected(w.Others(holder)[0])))
	for j := 1; j <= 3; j++ {
		_, err := w.Exec(lab.NodeName(j), "iptables", "-I", "FORWARD", "-m", "conntrack", "--ctstate", "INVALID", "-j", "DROP")
		w.must(err)
	}
	for j := 1; j <= 3; j++ {
		w.seenEventually(selected(j), partner, theVIP)
		stop := w.bulk(selected(j))
		w.goesBeside(j)
		if j != holder {
			w.passesBeside(holder)
		}
		if err := stop(); err != nil {
			t.Errorf("bulk from n%d broke: %v", j, err)
		}
	}
	// Without the bulk: it fills the queue in which packets wait for the successor.
	l := w.startLoad(1, 2, 3)
	for j := 1; j <= 3; j++ {
		w.goesBeside(j)
	}
	w.must(w.agent(2).Kill())
	l.flows()
	_, err := w.StartAgent(2)
	w.must(err)
	w.await(w.ready(lab.Agent, 2))
	said, err := w.handOver(holder)
	if err != nil {
		t.Fatalf("%v: %s", err, said)
	}
	successor := w.awaitHolder(w.Others(holder)...)
	l.flows()
	for j := 1; j <= 3; j++ {
		w.goesBeside(j)
	}
	w.passesBeside(successor)
	l.kept()
}

// speaker sends datagrams from one port of a pod.
func (w *world) speaker(pod string) *net.UDPConn { w.t.Helper(); return w.speakerTo(pod, partner) }

func (w *world) speakerTo(pod string, to netip.Addr) *net.UDPConn {
	w.t.Helper()
	ns, err := w.Namespace(pod)
	w.must(err)
	var c *net.UDPConn
	w.must(ns.Do(func() error {
		c, err = net.DialUDP("udp", &net.UDPAddr{Port: 4711}, net.UDPAddrFromAddrPort(netip.AddrPortFrom(to, lab.UDPPort)))
		return err
	}))
	w.t.Cleanup(func() { c.Close() })
	return c
}

// speak sends until a condition holds.
func (w *world) speak(c *net.UDPConn, until func() error) {
	w.t.Helper()
	w.await(func() error {
		for range 10 {
			if _, err := c.Write([]byte("hello")); err != nil && !strings.Contains(err.Error(), "refused") {
				return err
			}
		}
		return until()
	})
}

// A route that goes takes its flows' way with it.
func TestADeletedRouteEndsWhatGoesBesideNetfilter(t *testing.T) {
	t.Parallel()
	w := start(t, lab.Options{Nodes: 2, GatewayNodes: []int{1}, AgentArgs: fastPath})
	w.seenEventually(selected(2), partner, theVIP)
	c := w.speaker(selected(2))
	w.speak(c, func() error {
		if w.beside(2).PacketsOut < 100 {
			return errors.New("the flow does not go beside netfilter")
		}
		return nil
	})
	w.must(w.Manifests.Remove("EgressRoute", "", "payments"))
	var before uint64
	// The status is there before the kernel is; and the first of several packets renews a lease that is over.
	w.speak(c, func() error {
		now, routes := w.beside(2), len(w.status(lab.Agent, 2).Routes)
		if routes > 0 || now.Flows > 0 || now.PacketsOut != before {
			before = now.PacketsOut
			return fmt.Errorf("%d routes, %+v", routes, now)
		}
		return nil
	})
	for range 100 {
		_, _ = c.Write([]byte("hello"))
	}
	if now := w.beside(2).PacketsOut; now != before {
		t.Errorf("%d packets went beside netfilter after the route", now-before)
	}
}

// What shapes a pod's traffic sits at its interface, and is not passed by.
func TestAShapedPodTakesTheSlowPath(t *testing.T) {
	t.Parallel()
	w := newWorld(t, lab.Options{Nodes: 2, GatewayNodes: []int{1}, AgentArgs: fastPath})
	port, err := w.PodPort(selected(2))
	w.must(err)
	_, err = w.Exec(lab.NodeName(2), "tc", "qdisc", "add", "dev", port, "root", "pfifo")
	w.must(err)
	w.must(w.StartAll())
	w.awaitReady()
	w.seenEventually(selected(2), partner, theVIP)
	c, sent := w.speaker(selected(2)), 0
	w.speak(c, func() error {
		if sent++; sent < 50 {
			return errors.New("not yet enough")
		}
		return nil
	})
	if f := w.beside(2); f.PacketsOut != 0 || f.PacketsIn != 0 {
		t.Errorf("%+v went beside netfilter", f)
	}
	_, err = w.Exec(lab.NodeName(2), "tc", "qdisc", "del", "dev", port, "root")
	w.must(err)
	w.must(w.agent(2).Stop())
	_, err = w.StartAgent(2)
	w.must(err)
	w.await(w.ready(lab.Agent, 2))
	w.speak(c, func() error {
		if w.beside(2).PacketsOut == 0 {
			return errors.New("the flow does not go beside netfilter")
		}
		return nil
	})
}

// remembered counts the connections of a pod that a gateway's programs know, with a lease or without.
func (w *world) remembered(j int, pod string) (n int) {
	w.t.Helper()
	fds, err := filepath.Glob(fmt.Sprintf("/proc/%d/fdinfo/*", w.gateway(j).Pid))
	w.must(err)
	addr := w.addrOf(pod).As16()
	for _, fd := range fds {
		text, _ := os.ReadFile(fd) // it may be closed by now
		_, after, is := strings.Cut(string(text), "map_id:\t")
		if !is {
			continue
		}
		var id ebpf.MapID
		_, err := fmt.Sscan(after, &id)
		w.must(err)
		m, err := ebpf.NewMapFromID(id)
		w.must(err)
		if info, err := m.Info(); err == nil && info.Name == "sally_out" {
			entries, key, value := m.Iterate(), make([]byte, m.KeySize()), make([]byte, m.ValueSize())
			for entries.Next(&key, &value) {
				if [16]byte(key) == addr {
					n++
				}
			}
		}
		w.must(m.Close())
	}
	return n
}

// isForgotten waits until a gateway's programs know no connection of a pod.
func (w *world) isForgotten(pod string) {
	w.t.Helper()
	w.await(func() error {
		if n := w.remembered(1, pod); n > 0 {
			return fmt.Errorf("the gateway's programs know %d connections of %s", n, pod)
		}
		return nil
	})
}

// What the view ends, a gateway refuses at once, though its node goes on to send.
func TestAGatewayEndsWhatGoesBesideNetfilter(t *testing.T) {
	t.Parallel()
	repeats(t, "TestADeletedRouteEndsWhatGoesBesideNetfilter", "./host/fastpath/tcx TestWhatAGatewayIsToEndIsGoneAtOnce")
	for _, c := range []struct {
		what string
		end  func(w *world) error
		gone func(w *world) bool
	}{
		{"route", func(w *world) error { return w.Manifests.Remove("EgressRoute", "", "payments") },
			func(w *world) bool { return len(w.status(lab.Gateway, 1).Routes) == 0 }},
		{"pod", func(w *world) error { return w.Manifests.Remove("Pod", "default", selected(2)) },
			func(w *world) bool { return len(w.status(lab.Gateway, 1).Pods) == 1 }},
	} {
		t.Run(c.what, func(t *testing.T) {
			w := start(t, lab.Options{Nodes: 2, GatewayNodes: []int{1}, GatewayArgs: fastPath})
			w.seenEventually(selected(2), partner, theVIP)
			s := w.speaker(selected(2))
			w.speak(s, func() error {
				if f := w.besideAt(1); f.PacketsOut < 100 || f.PacketsIn < 100 || f.Flows == 0 {
					return fmt.Errorf("%+v went beside netfilter", f)
				}
				return nil
			})
			if w.remembered(1, selected(2)) == 0 {
				t.Fatal("the gateway's programs do not know what goes by them")
			}
			w.must(w.agent(2).Pause())
			w.must(c.end(w))
			var before uint64
			w.speak(s, func() error {
				now := w.besideAt(1)
				if !c.gone(w) || now.Flows > 0 || now.PacketsOut != before {
					before = now.PacketsOut
					return fmt.Errorf("%+v after the %s", now, c.what)
				}
				return nil
			})
			w.isForgotten(selected(2)) // and not only without a lease
			for range 100 {
				_, _ = s.Write([]byte("hello"))
			}
			if now := w.besideAt(1).PacketsOut; now != before {
				t.Errorf("%d packets went beside netfilter after the %s", now-before, c.what)
			}
			w.must(w.agent(2).Continue())
		})
	}
}

// A pod of the gateway's own node has no tunnel packets that could be opened where they come in.
func TestWhatAGatewayLeavesToNetfilter(t *testing.T) {
	t.Parallel()
	w := start(t, lab.Options{Nodes: 2, GatewayNodes: []int{1}, GatewayArgs: fastPath})
	w.seenEventually(selected(1), partner, theVIP)
	s, sent := w.speaker(selected(1)), 0
	w.speak(s, func() error {
		if sent++; sent < 50 {
			return errors.New("not yet enough")
		}
		return nil
	})
	if f := w.besideAt(1); f.PacketsOut != 0 || f.PacketsIn != 0 {
		t.Errorf("of a pod of the gateway's node %+v went beside netfilter", f)
	}
}
