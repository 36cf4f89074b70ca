//go:build vm

package e2e

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/lab"
)

// On a kernel without an option that Sallyport needs, nothing leaks, the agent is not ready, and doctor names the
// option.
func TestVMLacksANeededOption(t *testing.T) {
	w := prepareFor(t, lab.Options{Nodes: 1}, families)
	lacks := w.kernelLacks()
	if len(lacks) == 0 {
		t.Fatal("this test needs `vm --without NFT_CT`, or another option that the agent needs")
	}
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
	w.noLeak()
	if w.ready(lab.Agent, 1)() == nil {
		t.Error("the agent is ready")
	}
	found := fmt.Sprintf("%+v", w.diagnose(1, "--http", lab.AgentHTTP).Findings)
	t.Log(found)
	for option := range lacks {
		if !strings.Contains(found, option) {
			t.Errorf("doctor does not name %s", option)
		}
	}
}
