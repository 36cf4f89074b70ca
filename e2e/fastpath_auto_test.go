package e2e

import (
	"fmt"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/host/status"
)

// left waits until an agent says that something passes netfilter, and why, and that this is no problem.
func (w *world) left(j int, where, why string) {
	w.t.Helper()
	n := 0
	w.await(func() error {
		n++ // an agent looks at its host when a view comes, too
		w.must(w.Manifests.WriteNamespace("other", map[string]string{"n": fmt.Sprint(n)}, nil))
		s := w.status(lab.Agent, j)
		if len(s.Problems) > 0 {
			w.t.Fatalf("problems %v", s.Problems)
		}
		for _, a := range s.FastPath.SlowTraffic {
			if a.Where == where && strings.Contains(a.Why, why) {
				return nil
			}
		}
		return fmt.Errorf("%+v, want %s: %s", s.FastPath, where, why)
	})
}

// Without a word connections go beside netfilter. That includes nodes with conntrack accounting, which Calico turns on. Where
// somebody shapes a pod, they make way by themselves, and say so.
func TestTheFastPathIsOnAndMakesWay(t *testing.T) {
	t.Parallel()
	w := newWorld(t, lab.Options{Nodes: 2, GatewayNodes: []int{1}, Everyday: true})
	for j := 1; j <= 2; j++ {
		w.sh(lab.NodeName(j), "sysctl -qw net.netfilter.nf_conntrack_acct=1")
	}
	w.begin()
	pod := selected(2)
	w.seenEventually(pod, partner, theVIP)
	w.startChatter(w.speaker(pod))
	w.goesBeside(2)
	w.passesBeside(1)
	// The share includes the packets from before the fast path took the connection, so it grows with time.
	w.await(func() error {
		for _, f := range []status.FastPath{w.beside(2), w.besideAt(1)} {
			if f.Share < 0.8 || f.Share > 1 {
				return fmt.Errorf("a share of %v went beside netfilter: %+v", f.Share, f)
			}
		}
		return nil
	})
	port, err := w.PodPort(pod)
	w.must(err)
	run := func(words string) {
		t.Helper()
		args := strings.Fields(words)
		_, err := w.Exec(lab.NodeName(2), args[0], args[1:]...)
		w.must(err)
	}
	run("tc qdisc add dev " + port + " root tbf rate 1gbit burst 1mb latency 50ms")
	w.left(2, port, "shaped")
	run("tc qdisc replace dev " + port + " root pfifo_fast") // which many interfaces have
	w.goesBeside(2)
	w.noLeak()
}

func TestTheFastPathCanBeOff(t *testing.T) {
	t.Parallel()
	off := []string{"--fast-path=false"}
	w := start(t, lab.Options{Nodes: 2, GatewayNodes: []int{1}, AgentArgs: off, GatewayArgs: off})
	w.seenEventually(selected(2), partner, theVIP)
	for role, j := range map[lab.Role]int{lab.Agent: 2, lab.Gateway: 1} {
		if f := w.status(role, j).FastPath; f != nil {
			t.Errorf("the %s has a fast path: %+v", role, f)
		}
	}
	w.noLeak()
}
