package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/lab"
)

// Every packet of a short connection passes FORWARD on both hosts, but few of its tunnel packets pass INPUT or OUTPUT.
func TestShortConnectionsPassNetfilterOnce(t *testing.T) {
	t.Parallel()
	for _, f := range variants(1, families) {
		t.Run(f.name, func(t *testing.T) {
			w := startFor(t, lab.Options{Nodes: 2, GatewayNodes: []int{1}, AgentArgs: fastPath, GatewayArgs: fastPath}, []side{f})
			w.seenEventually(selected(2), f.partner, f.vip)
			w.await(func() error { return w.connectsPastTheDevice(f) }) // a stall of the machine ends the leases
			w.noLeak()
		})
	}
}

func (w *world) connectsPastTheDevice(f side) error {
	const connections = 50
	hosts, matches := []string{"n1", "n2"}, map[string]string{"input": "udp dport 4793", "output": "udp dport 4793", "forward": "meta l4proto tcp"}
	for _, host := range hosts {
		for hook, match := range matches {
			w.nft(host, fmt.Sprintf("table inet once { chain at_%s { type filter hook %[1]s priority 0; %s counter; }; }", hook, match))
		}
		defer w.nft(host, "delete table inet once")
	}
	for range connections {
		w.seenEventually(selected(2), f.partner, f.vip)
	}
	for _, host := range hosts {
		for hook := range matches {
			listing, err := w.Exec(host, "nft", "list chain inet once at_"+hook)
			w.must(err)
			n := w.numberAfter(listing, "counter packets ")
			if hook == "forward" && n < 5*connections {
				w.t.Errorf("only %d packets of %d connections passed FORWARD on %s", n, connections, host)
			}
			if hook != "forward" && n > connections/2 {
				return fmt.Errorf("%d tunnel packets of %d connections passed %s on %s", n, connections, hook, host)
			}
		}
	}
	return nil
}

// mapsOf returns how many BPF maps a process has open.
func (w *world) mapsOf(p *lab.Program) (n int) {
	w.t.Helper()
	files, err := filepath.Glob(fmt.Sprintf("/proc/%d/fdinfo/*", p.Pid))
	w.must(err)
	for _, file := range files {
		if text, _ := os.ReadFile(file); strings.Contains(string(text), "map_type:") { // the file may be closed by now
			n++
		}
	}
	return n
}

func TestANodeWithoutASelectedPodHasNoMaps(t *testing.T) {
	t.Parallel()
	w := start(t, lab.Options{Nodes: 2, GatewayNodes: []int{1}, AgentArgs: fastPath, GatewayArgs: fastPath})
	hasMaps := func(want bool) {
		w.await(func() error {
			if n := w.mapsOf(w.agent(2)); (n > 0) != want {
				return fmt.Errorf("the agent has %d maps", n)
			}
			return nil
		})
	}
	hasMaps(true)
	w.must(w.Annotate(selected(2), ""))
	hasMaps(false)
	w.await(func() error {
		if s := w.status(lab.Agent, 2); !s.FastPath.On || len(s.Problems) > 0 {
			return fmt.Errorf("without a selected pod the agent reports %+v and %v", s.FastPath, s.Problems)
		}
		return nil
	})
	w.must(w.Annotate(selected(2), "payments"))
	w.seenEventually(selected(2), partner, theVIP, w.NodeIP(2))
	w.startChatter(w.speaker(selected(2)))
	w.goesBeside(2)
}
