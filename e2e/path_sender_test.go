package e2e

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/snat"
)

// The node n2 has no gateway. Its agent is dead, so it still steers an address that has moved to n1.
func TestAGatewayAcceptsAPodOnlyFromItsNode(t *testing.T) {
	t.Parallel()
	vip6 := lab.Twin(theVIP)
	public6 := lab.Twin(lab.PublicAddr)
	w := newWorld(t, lab.Options{Nodes: 2, GatewayNodes: []int{1}, VIPs: []netip.Addr{theVIP, vip6}})
	w.must(w.Manifests.WriteRoute("payments", fmt.Sprintf("vips: [%s, '%s']\nnamespaceSelector: {}\ndestinations: [{cidr: 0.0.0.0/0}, {cidr: '::/0'}]\n", theVIP, vip6)))
	moved, err := w.Pod(unselected(2))
	w.must(err)
	w.must(w.Annotate(moved.Name, "payments"))
	// The agent sends from the node's second address.
	first := netip.MustParseAddr("192.0.2.102")
	_, err = w.Exec("n2", "sh", "-ec", fmt.Sprintf("ip address add %s/24 dev eth0; ip address add %s/128 dev eth0 nodad", first, lab.Twin(first)))
	w.must(err)
	w.must(w.Manifests.WriteNode("n2", lab.PodCIDR(2), []netip.Addr{first, w.NodeIP(2), lab.Twin(w.NodeIP(2))}))
	w.begin()
	// The node's other pod keeps the fast path's leases for this node alive.
	families := []*traffic{w.startTraffic(2), w.startTrafficAs(vip6, partner6, 2)}

	agent, err := w.Program(lab.Agent, 2)
	w.must(err)
	w.must(agent.Kill())
	w.must(w.Manifests.WritePod(lab.PodManifest{
		Namespace: "default", Name: moved.Name, Node: "n1", Addr: moved.Addr, Annotations: map[string]string{lab.RoutesAnnotation: "payments"},
	}))
	w.await(func() error { // IPv6 is applied last
		_, err := w.Exec("n1", "nft", fmt.Sprintf("get element ip6 %s pod-nodes { %#x . %s }", snat.TableName, lab.Twin(moved.Addr).AsSlice(), lab.Twin(w.NodeIP(1))))
		return err
	})
	w.nft(lab.Router, fmt.Sprintf("table inet watch { chain passed { type filter hook prerouting priority 0; ip daddr %s counter; ip6 daddr %s counter; }; }", lab.PublicAddr, public6))
	for _, to := range []netip.Addr{lab.PublicAddr, public6} {
		refused := func() uint64 { return w.dropped(lab.Gateway, 1)[snat.RefusedNode].Packets }
		enough := refused() + 10
		w.await(func() error {
			for range 10 {
				w.SeenAs(moved.Name, to, 50*time.Millisecond)
			}
			if passed, _ := w.Exec(lab.Router, "nft", "list table inet watch"); strings.Count(passed, "packets 0 ") != 2 {
				t.Fatalf("another node's packets have left the gateway:\n%s", passed)
			}
			if refused() < enough {
				return fmt.Errorf("too few packets to %s count as %s", to, snat.RefusedNode)
			}
			return nil
		})
	}
	for _, tr := range families {
		w.flowsAgain(tr, time.Now())
		w.stop(tr)
	}
}
