//go:build vm

package e2e

import (
	"fmt"
	"maps"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/lab"
)

func TestVMLacksANeededOption(t *testing.T) {
	w := prepareFor(t, lab.Options{Nodes: 1}, families)
	lacks := w.kernelLacks()
	if len(lacks) == 0 {
		t.Fatal("this test needs `vm --without NFT_CT`, or another option that the agent needs")
	}
	w.failsClosedWithout(slices.Collect(maps.Keys(lacks))...)
	w.noLeak()
}

// The lab's own nftables rules are left out here. The partner therefore accepts every source, and a leak would be a
// connection that succeeds.
func TestVMLacksNFTables(t *testing.T) {
	if exec.Command("nft", "list", "tables").Run() == nil {
		t.Fatal("this test needs `vm --without NF_TABLES`")
	}
	dir := t.TempDir()
	noRefusals := strings.Repeat(`{"set": {"table": "lab", "name": "wrong"}}, `, 2*len(families))
	if err := os.WriteFile(filepath.Join(dir, "nft"), []byte("#!/bin/sh\necho '{\"nftables\": ["+noRefusals+"{}]}'"), 0o755); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	w := prepareFor(t, lab.Options{Nodes: 1, Masquerade: lab.MasqueradeIptablesLegacy}, families)
	for _, s := range families {
		w.sees(selected(1), s.partner, s.node(1))
	}
	w.failsClosedWithout("NF_TABLES")
}

// failsClosedWithout starts an agent, and checks that it blocks the route's destinations and no others, that it is not
// ready, and that doctor names the build options.
func (w *world) failsClosedWithout(options ...string) {
	t := w.t
	agent, err := w.StartAgent(1)
	w.must(err)
	w.await(func() error {
		if !agent.Alive() {
			t.Fatal("the agent has exited")
		}
		if s, err := w.Status(lab.Agent, 1); err != nil || w.status(lab.Agent, 1).Apply.Error == "" {
			return fmt.Errorf("the agent reports no failed apply: %v, %v", s["apply"], err)
		}
		return nil
	})
	for _, s := range families {
		c, err := w.Dial(selected(1), netip.AddrPortFrom(s.partner, lab.TCPPort), 20*emulatedPace)
		if err == nil {
			t.Fatalf("the pod has connected from %s", c.LocalAddr())
		}
		t.Log(err)
		w.sees(unselected(1), s.public, s.node(1)) // takes the same path, so the partner has counted any earlier packet
	}
	if w.ready(lab.Agent, 1)() == nil {
		t.Error("the agent is ready")
	}
	found := fmt.Sprintf("%+v", w.diagnose(1, "--http", lab.AgentHTTP).Findings)
	t.Log(found)
	for _, option := range options {
		if !strings.Contains(found, option) {
			t.Errorf("doctor does not name %s", option)
		}
	}
}
