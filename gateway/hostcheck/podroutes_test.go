package hostcheck

import (
	"log/slog"
	"net/netip"
	"testing"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/datapath/tunnel/vxlan"
	"github.com/sallyport/sallyport/e2e/netns"
	"github.com/sallyport/sallyport/gateway/part"
	"github.com/sallyport/sallyport/vip"
)

func TestAMissingRouteToThePodsIsNamed(t *testing.T) {
	netns.Test(t)
	sh := func(script string) {
		if _, err := netns.Own().Run("sh", "-ec", script); err != nil {
			t.Fatal(err)
		}
	}
	sh("sysctl -qw net.ipv4.ip_forward=1; ip link add eth0 up type veth peer name far; ip link set far up; ip addr add 192.0.2.1/24 dev eth0")
	addr := netip.MustParseAddr
	applier, err := vxlan.New(tunnel.DefaultConfig(), slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	defer applier.Close()
	if err := applier.Apply(t.Context(), tunnel.DefaultConfig().GatewayPlan(addr("192.0.2.1"), nil)); err != nil {
		t.Fatal(err)
	}
	v := vip.VIP{Addr: addr("192.0.2.10")}
	plan := cluster.Plan{Routes: []cluster.PlannedRoute{{VIPs: []netip.Addr{v.Addr}, Destinations: []cluster.Destination{{CIDR: netip.MustParsePrefix("203.0.113.5/32")}}}}}
	for _, n := range []string{"1", "2", "3"} {
		plan.Pods = append(plan.Pods, cluster.PlannedPod{Addr: addr("10.244." + n + ".10"), Node: "n" + n, Routes: []int{0}})
	}
	for _, step := range []struct {
		change            string
		problems, outages int
	}{
		{"ip route add 203.0.113.0/24 via 192.0.2.254", 1, 1},
		{"ip route add default via 192.0.2.254", 0, 0},
		{"ip route add blackhole 10.244.1.0/26", 0, 0}, // Calico's, for the local block
		{"ip route add blackhole 203.0.113.5", 0, 0},
		{"ip route del 203.0.113.5; ip route add blackhole 10.0.0.0/8", 1, 1},
		{"ip route add 10.244.2.0/24 via 192.0.2.2", 1, 0},
		{"ip route add default via 192.0.2.254 table 7; ip rule add from 203.0.113.0/24 lookup 7", 0, 0},
	} {
		sh(step.change)
		found := podRouteProblems(part.Env{Node: "n1", Tunnel: applier}, []vip.VIP{v}, plan, func(netip.Addr) uint32 { return 0 })
		if len(found) != step.problems || len(cluster.OutagesOf(found)) != step.outages {
			t.Errorf("after %s, the problems are %#v", step.change, found)
		}
	}
}
