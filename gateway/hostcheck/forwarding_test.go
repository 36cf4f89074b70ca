package hostcheck

import (
	"net/netip"
	"os/exec"
	"testing"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/e2e/netns"
	"github.com/sallyport/sallyport/vip"
)

func TestAVIPsInterfaceMustForward(t *testing.T) {
	netns.Test(t)
	addr := netip.MustParseAddr
	node := netip.MustParsePrefix("192.0.2.1/24")
	vips := []vip.VIP{{Addr: addr("198.18.1.10"), Interface: "red"}, {Addr: addr("2001:db8::10"), Interface: "red"}, {Addr: addr("192.0.2.10"), Interface: "eth0"}}
	interfaces := []vip.Interface{{Name: "eth0", Prefixes: []netip.Prefix{node}}, {Name: "red"}}
	for _, step := range []struct {
		command string
		want    int
	}{
		{"ip link add eth0 type veth peer name red; sysctl -w net.ipv4.ip_forward=1", 0},
		{"sysctl -w net.ipv4.conf.eth0.forwarding=0 net.ipv4.conf.red.forwarding=0", 1},
		{"sysctl -w net.ipv4.ip_forward=0", 0},
	} {
		if out, err := exec.Command("sh", "-ec", step.command).CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		found := forwardingProblems(vips, node.Addr(), interfaces)
		if len(found) != step.want || len(found) > 0 && found[0].Harm != cluster.Forwarding.Of(vips[0].Addr) {
			t.Errorf("after %s: %v", step.command, found)
		}
	}
}
