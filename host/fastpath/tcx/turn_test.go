package tcx

import (
	"fmt"
	"net"
	"net/netip"
	"os/exec"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/await"
)

// The pod's node has the VIP itself. Marks of others are there when the pod's packet is routed.
const ownHolder = node + `
ip addr add 192.0.2.10/32 dev eth0; ip route add 203.0.113.0/24 encap ip id 51 src 192.0.2.1 dst 192.0.2.10 dev sally0
ip rule add blackhole iif sally0
sysctl -qw net.ipv4.conf.all.rp_filter=0 net.ipv4.conf.pod.rp_filter=0; ip link set pod address 02:00:00:00:02:01
nft -f - <<end
table ip watch {
	chain first {
		type filter hook prerouting priority 0
		iifname pod meta mark set 0x4100
		iifname sally0 meta mark 0x4300 counter comment "turned"
	}
	chain host {
		type filter hook output priority 0
		oifname lo udp dport 4793 counter comment "tunnelled"
	}
}
end`

// What is for a VIP comes in at the tunnel's device at once, with the VIP's mark beside those of others, while the VIP is
// open. While it is not, it takes the tunnel.
func TestWhatAHostWouldTunnelToItself(t *testing.T) {
	become(t, ownHolder)
	device, err := net.InterfaceByName("sally0")
	if err != nil {
		t.Fatal(err)
	}
	pass := passFor(t, podsNode, theVIP)
	turn, err := OpenLocalRedirect(device.Index, 0x1f00, map[netip.Addr]VIPEndpoint{theVIP: {TunnelAddr: theVIP, Mark: 0x300}, podsNode: {TunnelAddr: podsNode, Mark: 0x400}}, pass)
	opened(t, err)
	t.Cleanup(func() { _ = turn.Close() })
	far := tapped(t, "far")
	counted := func(what string) (n int) {
		out, err := exec.Command("nft", "list", "table", "ip", "watch").Output()
		if err != nil {
			t.Fatal(err)
		}
		for line := range strings.Lines(string(out)) {
			if _, after, is := strings.Cut(line, "counter packets "); is && strings.Contains(line, what) {
				_, _ = fmt.Sscan(after, &n)
			}
		}
		return n
	}
	for _, c := range []struct {
		until           uint64
		way, notThatWay string
	}{{0, "tunnelled", "turned"}, {1 << 62, "turned", "tunnelled"}, {1, "tunnelled", "turned"}} {
		if err := pass.until.Put(pass.indexOf[theVIP], c.until); err != nil {
			t.Fatal(err)
		}
		before, others := counted(c.way), counted(c.notThatWay)
		far.put(packet(change{}), 0)
		await.Until(t, func() error {
			if counted(c.way) == before {
				return fmt.Errorf("open until %d, it is not %s", c.until, c.way)
			}
			return nil
		})
		if counted(c.notThatWay) != others {
			t.Errorf("open until %d, it is %s", c.until, c.notThatWay)
		}
	}
}
