package agent

import (
	"net/netip"
	"os/exec"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/internal/netns"
	"github.com/sallyport/sallyport/steer"
	"github.com/sallyport/sallyport/tunnel"
)

func TestAnIPv6VIPThatCiliumWouldMasqueradeAsIsReported(t *testing.T) {
	netns.Test(t)
	const vip = "2001:db8::10"
	d := &dataPlane{
		cfg:    Config{Tunnel: tunnel.Config{Device: "cnisally0", RulePriority: 105}},
		cilium: true, routes: []cluster.PlannedRoute{{VIPs: []netip.Addr{netip.MustParseAddr(vip)}}},
	}
	for _, step := range []struct {
		command  string
		reported bool
	}{
		{"link add eth0 type bridge", false},
		{"addr add fd00::1/64 dev eth0", false},
		{"addr add " + vip + "/128 dev eth0", true},
		{"addr add 2001:db8::1/64 dev lo", true},
		{"addr add 2001:db8::1/64 dev eth0", false},
	} {
		if out, err := exec.Command("ip", strings.Fields(step.command)...).CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		if found := d.Problems(); (len(found) == 1 && strings.Contains(found[0].Message, vip)) != step.reported {
			t.Errorf("after %s, the problems are %v", step.command, found)
		}
	}
}

func TestProgramsThatNoAgentUpdatesAreReported(t *testing.T) {
	netns.Test(t)
	d := &dataPlane{}
	if problems := d.Problems(); len(problems) > 0 {
		t.Errorf("without programs, the problems are %v", problems)
	}
	if out, err := exec.Command("ip", "link", "add", steer.Inlet, "type", "veth").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	if problems := d.Problems(); len(problems) != 1 || problems[0].Field != "--bpf-dir" {
		t.Errorf("the problems are %v", problems)
	}
}

// An exclusive route concerns every node, also one without any of its pods.
func TestAnExclusiveRouteHasTheProblemOfAnyNode(t *testing.T) {
	d := &dataPlane{cilium: true, blocks: true, routes: []cluster.PlannedRoute{{Name: "shared"}, {Name: "ledger", Exclusive: true}}}
	if problems := d.ofRoutes(); len(problems) != 1 || problems[0].Object.Name != "ledger" || !strings.Contains(problems[0].Message, "exclusive") {
		t.Errorf("the problems are %v", problems)
	}
}
