package agent

import (
	"net/netip"
	"os/exec"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/internal/netns"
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
