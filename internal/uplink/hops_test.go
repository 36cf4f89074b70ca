package uplink

import (
	"fmt"
	"net"
	"net/netip"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/netns"
	"github.com/sallyport/sallyport/internal/inet"
)

func TestEveryKindOfDefaultRouteIsRead(t *testing.T) {
	const objects = `sysctl -qw net.ipv4.nexthop_compat_mode=0
		ip nexthop add id 1 via 192.0.2.253 dev eth0; ip nexthop add id 2 via 192.0.2.254 dev eth0; ip nexthop add id 3 group 1/2
		ip nexthop add id 4 via fe80::1 dev eth0; ip nexthop add id 5 via fe80::2 dev eth0; ip nexthop add id 6 group 4/5
		`
	for _, c := range []struct {
		name, routes string
		family       inet.Family
		want         string
	}{
		{"none", "true", inet.IPv4, ""},
		{"one router", "ip route add default via 192.0.2.254", inet.IPv4, "192.0.2.254"},
		{"no router", "ip route add default dev eth0", inet.IPv4, "on-link"},
		{"onlink", "ip route add default via 172.31.1.1 dev eth0 onlink", inet.IPv4, "172.31.1.1"},
		{"multipath", "ip route add default nexthop via 192.0.2.253 nexthop via inet6 fe80::1 dev eth0", inet.IPv4, "192.0.2.253 fe80::1"},
		{"IPv6 multipath", "ip -6 route add default nexthop via fe80::1 dev eth0 nexthop via fe80::2 dev eth0", inet.IPv6, "fe80::1 fe80::2"},
		{"IPv4 via IPv6", "ip -4 route add default via inet6 fe80::1 dev eth0", inet.IPv4, "fe80::1"},
		{"object", objects + "ip route add default nhid 1", inet.IPv4, "192.0.2.253"},
		{"group", objects + "ip route add default nhid 3", inet.IPv4, "192.0.2.253 192.0.2.254"},
		{"IPv6 group", objects + "ip -6 route add default nhid 6", inet.IPv6, "fe80::1 fe80::2"},
		{"IPv4 via an IPv6 group", objects + "ip -4 route add default nhid 6", inet.IPv4, "fe80::1 fe80::2"},
	} {
		t.Run(c.name, func(t *testing.T) {
			netns.Test(t)
			script := "ip link add eth0 type veth peer name far; ip link set far up; ip link set eth0 up; ip addr add 192.0.2.1/24 dev eth0\n" + c.routes
			if out, err := exec.Command("sh", "-ec", script).CombinedOutput(); err != nil {
				t.Fatalf("%v: %s", err, out)
			}
			eth0, err := net.InterfaceByName("eth0")
			if err != nil {
				t.Fatal(err)
			}
			all, err := DefaultHops(c.family)
			if err != nil {
				t.Fatal(err)
			}
			for how, hops := range map[string][]Hop{"listed": all, "looked up": Hops(DefaultRouteProbe(c.family), 0), "looked up on eth0": Hops(DefaultRouteProbe(c.family), eth0.Index)} {
				var got []string
				for _, hop := range hops {
					switch {
					case hop.Index != eth0.Index:
						got = append(got, fmt.Sprint(hop))
					case hop.Router == netip.Addr{}:
						got = append(got, "on-link")
					default:
						got = append(got, hop.Router.String())
					}
				}
				slices.Sort(got)
				if strings.Join(got, " ") != c.want {
					t.Errorf("%s: the next hops are %q, want %q", how, got, c.want)
				}
			}
		})
	}
}
