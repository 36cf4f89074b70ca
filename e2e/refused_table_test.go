package e2e

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/datapath/steer"
	"github.com/sallyport/sallyport/e2e/lab"
)

// fillHook attaches chains to a hook of IPv6 until it has the 1,024 that the kernel allows. The kernel then refuses
// every table that has a chain there.
const fillHook = `nft add table ip6 full_$0
add() { for i in $(seq $1 $2); do echo "add chain ip6 full_$0 c$i { type filter hook $0 priority 500; }"; done | nft -f - 2>/dev/null; }
n=0; for step in 1000 16 8 4 2 1; do if add $((n + 1)) $((n + step)); then n=$((n + step)); fi; done`

func TestARefusedTableFailsClosed(t *testing.T) {
	t.Parallel()
	w := prepareFor(t, lab.Options{Nodes: 2, GatewayNodes: []int{1}}, families)
	on2 := func(command ...string) string {
		out, err := w.Exec(lab.NodeName(2), command[0], command[1:]...)
		w.must(err)
		return out
	}
	// The agent's table has chains at both hooks, and the fallback table at forward.
	on2("sh", "-ec", fillHook, "output")
	on2("sh", "-ec", fillHook, "forward")
	w.must(w.StartAll())
	failsClosed := func(how string) {
		w.await(func() error {
			if refusal := w.status(lab.Agent, 2).Apply.Error; !strings.Contains(refusal, "ip6 sally_node") || !strings.Contains(refusal, how) {
				return fmt.Errorf("the last apply ended with %q", refusal)
			}
			return nil
		})
		w.seenEventually(selected(2), partner, theVIP)
		w.await(func() error {
			c, err := w.Dial(selected(2), netip.AddrPortFrom(partner6, lab.DiscardPort), 5*time.Second) // TCP may heed only the error for its second SYN
			if err == nil {
				t.Fatalf("%s: the pod has connected from %s", how, c.LocalAddr())
			}
			w.noLeak()
			if timeout := net.Error(nil); !t.Failed() && errors.As(err, &timeout) && timeout.Timeout() {
				return fmt.Errorf("the connection is not rejected: %w", err)
			}
			return nil
		})
		w.seenEventually(unselected(2), families[1].public, families[1].node(2))
	}
	failsClosed("blocked by prohibit routes")
	on2("nft", "delete table ip6 full_forward")
	failsClosed("are rejected")
	on2("nft", "delete table ip6 full_output")
	w.seenEventually(selected(2), partner6, theVIP6)
	w.await(func() error {
		if left := on2("sh", "-c", "nft list tables; ip -6 route show table all; ip -6 rule"); strings.Contains(left, steer.FallbackName) ||
			strings.Contains(left, "prohibit") || strings.Contains(left, "lookup 5363") {
			return fmt.Errorf("a fallback is still there:\n%s", left)
		}
		return nil
	})
}

// The rules for hostnames need further chains at postrouting, for which the kernel has no room here.
func TestRefusedRulesForHostnamesBlockOnlyTheirRoutes(t *testing.T) {
	t.Parallel()
	dns := netip.AddrPortFrom(lab.OutsideAddr(1), 53)
	w := startPlain(t, lab.Options{Nodes: 2, GatewayNodes: []int{1}, Env: []string{"SALLYPORT_NAMES_SERVER=" + dns.String()}}, families)
	zone := lab.NewZone()
	t.Cleanup(zone.Close)
	w.must(zone.Serve(w.Lab, "n1", dns))
	zone.Set("api.cloud.example", lab.PublicAddr.String())
	w.sees(selected(2), partner6, theVIP6)
	_, err := w.Exec("n2", "sh", "-ec", fillHook, "postrouting")
	w.must(err)

	w.must(w.Manifests.WriteRoute("crm", fmt.Sprintf(`{vips: [%s, "%s"], namespaceSelector: {}, destinations: [{host: "**.cloud.example"}]}`, theVIP, theVIP6)))
	w.must(w.Annotate(unselected(2), "crm"))
	w.says(lab.Agent, 2, "EgressRoute crm", "refuses the rules for hostnames")
	_, err = w.AddPod(lab.PodSpec{Name: "newer", Node: 2, Annotations: map[string]string{lab.RoutesAnnotation: "payments"}})
	w.must(err)
	for _, f := range families {
		w.sees("newer", f.partner, f.vip)
		w.sees("newer", f.public, f.node(2))
		w.await(func() error {
			before := w.dropped(lab.Agent, 2)[steer.NoRoute].Packets
			if as, err := w.SeenAs(unselected(2), f.public, 100*time.Millisecond); err == nil {
				t.Fatalf("the wildcard's pod is seen as %s", as)
			}
			if w.dropped(lab.Agent, 2)[steer.NoRoute].Packets == before {
				return errors.New("the node has not dropped the packet of the wildcard's pod")
			}
			return nil
		})
	}
	w.await(w.ready(lab.Agent, 2))

	w.nft("n2", "delete table ip6 full_postrouting")
	w.must(w.RemovePod("newer")) // the next apply tries again
	w.content(lab.Agent, 2)
	if got := w.resolverTo(unselected(2), "udp", dns).addresses("api.cloud.example"); !strings.Contains(got, lab.PublicAddr.String()) {
		t.Fatalf("the pod resolves %q", got)
	}
	w.sees(unselected(2), lab.PublicAddr, theVIP)
}
