package prohibit

import (
	"errors"
	"log/slog"
	"net/netip"
	"os/exec"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/datapath/tunnel/vxlan"
	"github.com/sallyport/sallyport/e2e/netns"
	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/vip/sourceroute"
)

func TestTheBlockFollowsItsSourcesAndDestinations(t *testing.T) {
	netns.Test(t)
	sh := func(script string) string {
		out, _ := exec.Command("sh", "-c", script).CombinedOutput()
		return string(out)
	}
	sh("ip link add eth0 type veth peer name far; ip link set eth0 up; ip link set far up; ip addr add 10.0.0.1/24 dev eth0; ip addr add 10.0.0.2/24 dev eth0; ip route add default dev eth0")
	cfg := tunnel.DefaultConfig()
	kernel := applier(t)
	ways := sourceroute.Routes(cfg, inet.IPv4, []sourceroute.Route{{Dst: netip.MustParsePrefix("203.0.113.0/24"), Interface: "eth0"}}) // a gateway on the same host
	prefixes := func(text string) (all []netip.Prefix) {
		for _, p := range strings.Fields(text) {
			all = append(all, netip.MustParsePrefix(p))
		}
		return all
	}
	blocked := func() (paths []string) {
		for _, path := range []string{"203.0.113.5 from 10.0.0.1", "203.0.113.5 from 10.0.0.2", "198.51.100.1 from 10.0.0.1"} {
			if strings.Contains(sh("ip route get "+path), "Permission denied") {
				paths = append(paths, path)
			}
		}
		return paths
	}
	for _, c := range []struct{ sources, destinations, want string }{
		{"10.0.0.1/32", "203.0.113.0/24", "203.0.113.5 from 10.0.0.1"},
		{"10.0.0.1/32", "0.0.0.0/0", "203.0.113.5 from 10.0.0.1, 198.51.100.1 from 10.0.0.1"},
		{"0.0.0.0/0", "203.0.113.0/24", "203.0.113.5 from 10.0.0.1, 203.0.113.5 from 10.0.0.2"},
		{"", "", ""},
		{"10.0.0.2/31", "203.0.113.0/24", "203.0.113.5 from 10.0.0.2"},
	} {
		for range 2 {
			block := Plan(cfg, inet.IPv4, prefixes(c.sources), prefixes(c.destinations))
			if err := errors.Join(kernel.ApplyRoutes(t.Context(), block), kernel.ApplyRoutes(t.Context(), ways)); err != nil {
				t.Fatal(err)
			}
		}
		if got := strings.Join(blocked(), ", "); got != c.want {
			t.Errorf("from %q to %q blocks %q", c.sources, c.destinations, got)
		}
	}
	if err := vxlan.Cleanup(t.Context(), slog.New(slog.DiscardHandler)); err != nil {
		t.Fatal(err)
	}
	if left := sh("ip rule; ip route show table all"); strings.Contains(left, "5363") {
		t.Errorf("cleanup leaves\n%s", left)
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
