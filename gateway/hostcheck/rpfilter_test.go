package hostcheck

import (
	"log/slog"
	"net/netip"
	"os/exec"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/datapath/tunnel/vxlan"
	"github.com/sallyport/sallyport/e2e/netns"
	"github.com/sallyport/sallyport/gateway/part"
	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/snat"
	"github.com/sallyport/sallyport/vip"
	"github.com/sallyport/sallyport/vip/sourceroute"
)

// TestStrictFiltersAreNamed where they drop what partners send, callers too, and not where their answers are led out.
func TestStrictFiltersAreNamed(t *testing.T) {
	netns.Test(t)
	if out, err := exec.Command("sh", "-ec", `sysctl -qw net.ipv4.ip_forward=1
for i in 0 1; do ip link add eth$i type veth peer name peer$i; ip link set eth$i up; ip link set peer$i up; done
ip addr add 192.0.2.1/24 dev eth0; ip addr add 198.51.100.1/24 dev eth1; ip addr add 198.51.100.10/32 dev eth1
ip route add default via 192.0.2.254; sysctl -qw net.ipv4.conf.eth1.rp_filter=1`).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	addr, prefix := netip.MustParseAddr, netip.MustParsePrefix
	v, pod, node := vip.VIP{Addr: addr("198.51.100.10"), Interface: "eth1"}, addr("10.244.2.10"), addr("192.0.2.2")
	env := part.Env{NodeIP: addr("192.0.2.1"), VIPs: []vip.VIP{v}, SNAT: snat.Config{Tunnel: tunnel.DefaultConfig()}}
	applier, err := vxlan.New(env.SNAT.Tunnel, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	defer applier.Close()
	env.Tunnel = applier
	if _, err := applier.Reserve(t.Context(), env.SNAT.Tunnel.Marks, func(m tunnel.Marks) (_ tunnel.Plan, err error) {
		env.SNAT.Tunnel.Marks = m
		env.PolicyRoutes, err = env.SNAT.Tunnel.PolicyRoutes([]tunnel.Remote{{VIP: v.Addr, Inside: v.Inside()}})
		return env.SNAT.Tunnel.GatewayPlan(env.NodeIP, nil, env.PolicyRoutes...), err
	}); err != nil {
		t.Fatal(err)
	}
	plan := cluster.Plan{Members: []cluster.Member{{Addr: pod, Node: node}}}
	down := env.SNAT.Tunnel.GatewayPlan(env.NodeIP, plan.Nodes(), env.PolicyRoutes...)
	env.SNAT.Tunnel.AddCallbackRoutes(&down, env.PolicyRoutes[0], plan.Nodes())
	if err := applier.Apply(t.Context(), down); err != nil {
		t.Fatal(err)
	}
	route, call := plan, plan
	route.Routes = []cluster.PlannedRoute{{VIPs: []netip.Addr{v.Addr}, Destinations: []cluster.Destination{{CIDR: prefix("203.0.113.5/32")}}}}
	call.Callbacks = []cluster.PlannedCallback{{VIP: v.Addr, From: []netip.Prefix{prefix("203.0.113.0/24")}, Pods: []netip.AddrPort{netip.AddrPortFrom(pod, 8443)}}}
	named := func(when string, want bool) {
		t.Helper()
		for what, p := range map[string]cluster.Plan{"destination": route, "caller": call} {
			found := rpFilterProblems(env, map[string]vip.VIP{v.Addr.String(): v}, p)
			if got := len(found) == 1 && strings.Contains(found[0].Message, "to VIP 198.51.100.10 are dropped"); got != want || !want && len(found) > 0 {
				t.Errorf("%s, %s: %v", what, when, found)
			}
			if outages := rpFilterOutages(env, env.VIPs, p, found); (len(outages) > 0) != (want && what == "destination") {
				t.Errorf("%s, %s: the outages are %v", what, when, outages)
			}
		}
	}
	named("by the host's routes", true)
	routes := []sourceroute.Route{{Dst: prefix("203.0.113.0/24"), Interface: "eth1", Via: addr("198.51.100.254")}}
	if err := applier.ApplyRoutes(t.Context(), sourceroute.Routes(env.SNAT.Tunnel, inet.IPv4, routes)); err != nil {
		t.Fatal(err)
	}
	named("led out", false)
}
