//go:build vm

package e2e

import (
	"fmt"
	"net/netip"
	"os"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/lab"
)

// TestVMSmoke checks the main guarantees in one lab, because a lab takes long to start under emulation.
func TestVMSmoke(t *testing.T) {
	w := prepareFor(t, lab.Options{}, families)
	w.kernelLacks()
	tr := beginTour(w, families)
	tr.step("unselected pods", func(tr *tour) {
		for _, s := range tr.sides {
			tr.sees(unselected(1), s.public, s.node(1))
		}
	})
	tr.step("transfers", (*tour).transfers)
	tr.step("doctor", (*tour).isHealthy)
	tr.step("handover", (*tour).handsOver)
	tr.step("hung holder", (*tour).holderHangs)
	tr.step("failover", (*tour).failsOver)
	tr.step("callbacks", (*tour).callsBack)
	tr.step("logs", (*tour).hasNoFalseWarnings)
	tr.step("fail closed", (*tour).failsClosed)
	tr.step("cleanup", (*tour).cleansUp)
}

func (tr *tour) callsBack() {
	_, err := tr.Serve(unselected(2))
	tr.must(err)
	tr.called(tr.sides, 2)
	for _, s := range tr.sides {
		tr.await(func() error {
			seen, err := tr.calls(s.partner, netip.AddrPortFrom(s.vip, callbackPort))
			if err == nil && seen != s.partner {
				tr.t.Errorf("the pod sees %s as %s", s.partner, seen)
			}
			return err
		})
	}
	tr.continues()
}

// hasNoFalseWarnings checks that no program took its own change for another's. Kernels without table ownership make
// the two harder to tell apart.
func (tr *tour) hasNoFalseWarnings() {
	for line := range strings.Lines(tr.LogTails(10_000)) {
		switch {
		case strings.Contains(line, "other software changed"):
			tr.t.Error(strings.TrimSpace(line))
		case strings.Contains(line, `"level":"WARN"`), strings.Contains(line, `"level":"ERROR"`):
			tr.t.Log(strings.TrimSpace(line))
		}
	}
}

// failsClosed kills the agents first, so that the holders' addresses stay behind.
func (tr *tour) failsClosed() {
	for j := 1; j <= tr.Options.Nodes; j++ {
		tr.must(tr.agent(j).Kill())
	}
	for _, s := range tr.sides {
		tr.sees(selected(1), s.partner, s.vip)
	}
	for _, j := range tr.Options.GatewayNodes {
		tr.must(tr.gateway(j).Kill())
	}
	for _, s := range tr.sides {
		for j := 1; j <= tr.Options.Nodes; j++ {
			tr.await(func() error { // until the lease has ended
				if as, err := tr.SeenAs(selected(j), s.partner, 5*emulatedPace); err == nil {
					return fmt.Errorf("%s reaches the partner as %s", selected(j), as)
				}
				return nil
			})
		}
	}
	tr.noLeak()
}

func (tr *tour) cleansUp() {
	nodes := map[int]bool{}
	for _, s := range tr.sides {
		have, err := tr.Holders(s.vip)
		if err != nil || len(have) == 0 {
			tr.t.Fatalf("no node has %s left to clean up: %v", s.vip, err)
		}
		nodes[have[0]] = true
	}
	for j := range nodes {
		tr.expectLeaksFrom(j) // without rules, the last packets of its pods' connections have the node's IP
		_, err := tr.Cleanup(j, "--state-dir", tr.StateDir(lab.Agent, j))
		tr.must(err)
		state := tr.run(lab.NodeName(j), "nft list tables; ip -o link; ip -o address; ip rule; ip -6 rule; ip route show table all")
		for _, ours := range []string{"sally", "proto 83", theVIP.String() + "/", theVIP6.String() + "/"} {
			if strings.Contains(state, ours) {
				tr.t.Errorf("n%d has %q after the cleanup:\n%s", j, ours, state)
			}
		}
	}
}

// probes are, for each build option, an nft script that only a kernel with the option accepts.
var probes = map[string]string{
	"NF_TABLES_ARP":    "table arp t { chain c { type filter hook input priority 0; }; }",
	"NF_TABLES_BRIDGE": "table bridge t { chain c { type filter hook input priority 0; }; }",
	"NFT_FIB_IPV4":     "table ip t { chain c { type filter hook input priority 0; fib daddr type local; }; }",
	"NFT_FIB_IPV6":     "table ip6 t { chain c { type filter hook input priority 0; fib daddr type local; }; }",
	"NFT_FIB_NETDEV":   "table netdev t { chain c { type filter hook ingress device lo priority 0; fib daddr type local; }; }",
	"NFT_CT":           "table ip t { chain c { type filter hook input priority 0; ct mark 1; }; }",
	"NFT_NAT":          "table ip t { chain c { type nat hook postrouting priority 0; snat to 192.0.2.1; }; }",
}

// kernelLacks returns the options of `vm --without`, and checks that the kernel lacks exactly those.
func (w *world) kernelLacks() map[string]bool {
	w.t.Helper()
	lacks := map[string]bool{}
	for option := range strings.FieldsFuncSeq(os.Getenv("SALLYPORT_KERNEL_LACKS"), func(r rune) bool { return r == ',' }) {
		lacks[option] = true
	}
	for option, script := range probes {
		if _, err := w.Exec(lab.Switch, "nft", "--check", script); (err != nil) != lacks[option] {
			w.t.Fatalf("the kernel is to lack %v, and the probe for %s ends with: %v", lacks, option, err)
		}
	}
	return lacks
}
