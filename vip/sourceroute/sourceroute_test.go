package sourceroute

import (
	"log/slog"
	"maps"
	"net/netip"
	"os/exec"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/datapath/tunnel/vxlan"
	"github.com/sallyport/sallyport/e2e/netns"
	"github.com/sallyport/sallyport/internal/inet"
)

func ip(t *testing.T, line string) string {
	t.Helper()
	out, err := exec.Command("ip", strings.Fields(line)...).CombinedOutput()
	if err != nil {
		t.Fatalf("ip %s: %v: %s", line, err, out)
	}
	return string(out)
}

// TestWhatLeavesTheTunnelIsLedOut by the router that the host's own routes name for the interface.
func TestWhatLeavesTheTunnelIsLedOut(t *testing.T) {
	for _, c := range []struct {
		name, flag, at0, at1, router0, router1, from, to, other string
		everything                                              netip.Prefix
	}{
		{"IPv4", "-4", "192.0.2.1/24", "198.51.100.1/24", "192.0.2.254", "198.51.100.254", "10.244.1.10", "203.0.113.5", "203.0.113.6", netip.MustParsePrefix("0.0.0.0/0")},
		// A router that advertises itself does so by its link-local address, which may be the same on two links.
		{"IPv6", "-6", "2001:db8:2::1/64", "2001:db8:3::1/64", "fe80::99", "fe80::99", "2001:db8:244:1::10", "2001:db8:5::5", "2001:db8:5::6", netip.MustParsePrefix("::/0")},
	} {
		t.Run(c.name, func(t *testing.T) {
			netns.Test(t)
			run := func(line string) string { t.Helper(); return ip(t, c.flag+" "+line) }
			for dev, at := range map[string]string{"eth0": c.at0, "eth1": c.at1, "sally0": ""} {
				ip(t, "link add "+dev+" type veth peer name peer-"+dev)
				ip(t, "link set "+dev+" up")
				if ip(t, "link set peer-"+dev+" up"); at != "" {
					run("addr add " + at + " dev " + dev)
				}
			}
			exec.Command("sysctl", "-qw", "net.ipv4.ip_forward=1", "net.ipv6.conf.all.forwarding=1").Run()
			run("route add default metric 1024 nexthop via " + c.router0 + " dev eth0 nexthop via " + c.router1 + " dev eth1")
			run("route add default via " + c.router0 + " dev eth0 metric 9")
			kernel := applier(t)
			family := inet.FamilyOf(c.everything.Addr())
			apply := func(routes []Route) error {
				return kernel.ApplyRoutes(t.Context(), Routes(tunnel.DefaultConfig(), family, routes))
			}
			routers, err := Routers(family)
			if want := map[string]netip.Addr{"eth0": netip.MustParseAddr(c.router0), "eth1": netip.MustParseAddr(c.router1)}; err != nil || !maps.Equal(routers, want) {
				t.Fatalf("routers are %v, %v; want %v", routers, err, want)
			}
			leaves := func(to, want string) {
				t.Helper()
				if got := run("route get " + to + " from " + c.from + " iif sally0"); !strings.Contains(got, " dev "+want+" ") {
					t.Errorf("%s is left by another interface than %s: %s", to, want, got)
				}
			}
			leaves(c.to, "eth0")
			one := netip.MustParseAddr(c.to)
			for range 2 {
				if err := apply([]Route{{c.everything, "eth1", routers["eth1"]}, {Dst: netip.PrefixFrom(one, one.BitLen())}}); err != nil {
					t.Fatal(err)
				}
				leaves(c.to, "eth0")
				leaves(c.other, "eth1")
			}
			if err := apply([]Route{{netip.PrefixFrom(one, one.BitLen()), "eth1", routers["eth1"]}}); err != nil {
				t.Fatal(err)
			}
			leaves(c.to, "eth1")
			leaves(c.other, "eth0")
			run("route add default dev eth0 table 5300 proto static")
			if err := apply(nil); err != nil {
				t.Fatal(err)
			}
			run("route del default table 5300 proto static") // fails if the route of other software is gone
			if left := run("rule") + run("route show table all"); strings.Contains(left, "5300") {
				t.Errorf("left behind is\n%s", left)
			}
		})
	}
}

func applier(t *testing.T) *vxlan.Applier {
	t.Helper()
	a, err := vxlan.New(tunnel.DefaultConfig(), slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = a.Close() })
	return a
}
