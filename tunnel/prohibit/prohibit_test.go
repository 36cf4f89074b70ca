package prohibit

import (
	"errors"
	"log/slog"
	"net/netip"
	"os/exec"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/internal/netns"
	"github.com/sallyport/sallyport/tunnel"
	"github.com/sallyport/sallyport/tunnel/vxlan"
	"github.com/sallyport/sallyport/vip/wayout"
)

func TestTheBlockFollowsItsSourcesAndDestinations(t *testing.T) {
	netns.Test(t)
	sh := func(script string) string {
		out, _ := exec.Command("sh", "-c", script).CombinedOutput()
		return string(out)
	}
	sh("ip link add eth0 type veth peer name far; ip link set eth0 up; ip link set far up; ip addr add 10.0.0.1/24 dev eth0; ip addr add 10.0.0.2/24 dev eth0; ip route add default dev eth0")
	ways, err := vxlan.New(tunnel.DefaultConfig(), slog.New(slog.DiscardHandler)) // a gateway on the same host
	if err != nil {
		t.Fatal(err)
	}
	defer ways.Close()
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
		{"", "", ""},
		{"10.0.0.2/31", "203.0.113.0/24", "203.0.113.5 from 10.0.0.2"},
	} {
		for range 2 {
			if err := errors.Join(Apply(tunnel.DefaultConfig(), false, prefixes(c.sources), prefixes(c.destinations)),
				ways.ApplyRoutes(t.Context(), wayout.Routes(tunnel.DefaultConfig(), false, []wayout.Way{{Dst: netip.MustParsePrefix("203.0.113.0/24"), Interface: "eth0"}}))); err != nil {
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
