package e2e

import (
	"fmt"
	"slices"
	"testing"

	"github.com/sallyport/sallyport/e2e/lab"
)

func TestWiresDoctorNamesTheConditionsOfTheKernelsLosses(t *testing.T) {
	t.Parallel()
	onlyInAreaWires(t)
	w := startPlain(t, lab.Options{Wires: true, Nodes: 2, GatewayNodes: []int{1}}, families)
	finds := func(node string, want ...string) {
		t.Helper()
		ns, err := w.Namespace(node)
		w.must(err)
		w.await(func() error { // the programs reuse a recent answer
			r, err := lab.Diagnosis(ns.Command(binary, "doctor", "-o", "json").Output())
			w.must(err)
			var got []string
			for _, f := range r.Findings {
				if f.Check == "offload" || f.Check == "fragments" {
					got = append(got, f.Object.Name)
				}
			}
			if !slices.Equal(got, want) {
				return fmt.Errorf("on %s, want findings about %q, got %+v", node, want, r.Findings)
			}
			return nil
		})
	}
	for j := 1; j <= 2; j++ {
		for _, f := range families {
			w.seenEventually(selected(j), f.partner, f.vip)
		}
		finds(lab.NodeName(j))
		w.sh(lab.NodeName(j), "ethtool -K eth0 rx-udp-gro-forwarding on")
		w.sh(selected(j), "bash -c 'echo >/dev/udp/%s/4789'", partner)
		w.sh(unselected(j), "bash -c 'echo >/dev/udp/%s/4789'", lab.PublicAddr)
	}
	finds("n1", "eth0", "address "+w.addrOf(selected(1)).String())

	const filters = "net.bridge.bridge-nf-call-ip6tables"
	if _, err := w.Exec("n2", "sysctl", filters+"=1"); err != nil {
		t.Skipf("no br_netfilter: %v", err)
	}
	w.pings(selected(2), partner6, "-s", "3000")
	finds("n2", filters)
	w.sh("n2", "sysctl %s=0", filters)
	finds("n2")
}

func TestWiresStatusReportsGROThatTheRelayCannotUndo(t *testing.T) {
	t.Parallel()
	onlyInAreaWires(t)
	w := startRelayWorld(t, lab.Options{Wires: true}, families[:1])
	w.sh("n1", "ethtool -K eth0 rx-udp-gro-forwarding on")
	w.says(lab.Gateway, 1, "ethtool -K eth0 rx-udp-gro-forwarding off")
}
