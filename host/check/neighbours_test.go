package check

import (
	"fmt"
	"net/netip"
	"os/exec"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/netns"
)

func TestNeighboursCountsTheNodesOnTheLink(t *testing.T) {
	netns.Test(t)
	listed, err := exec.Command("sh", "-ec", "ip link add eth0 type veth peer name far; ip addr add 172.16.0.1/16 dev eth0; ip -4 ntable show").CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, listed)
	}
	got := Neighbours([]netip.Addr{netip.MustParseAddr("172.16.9.9"), netip.MustParseAddr("172.17.0.1"), netip.MustParseAddr("2001:db8::1")})
	if len(got) != 2 || got[0].Nodes != 1 || !got[1].IPv6 || got[1].Nodes != 0 || !strings.Contains(string(listed), fmt.Sprintf("thresh3 %d ", got[0].Limit)) {
		t.Errorf("got %+v, and ip lists:\n%s", got, listed)
	}
}
