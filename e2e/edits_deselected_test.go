package e2e

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/lab"
)

// Four pods lose their route. The agent of one is down, one gets the route back, and one moves to a route with the same VIP.
func TestAPodThatIsNoLongerSelectedLosesItsConnections(t *testing.T) {
	t.Parallel()
	w := prepareFor(t, lab.Options{Nodes: 3, GatewayNodes: []int{1}, AgentArgs: fastPath, GatewayArgs: fastPath}, families)
	lost, orphaned, returns, moves := selected(2), selected(3), selected(1), unselected(2)
	w.must(w.Manifests.WriteRoute("renamed", poolSpec([]netip.Addr{theVIP, theVIP6}, "")))
	w.must(w.Annotate(moves, "payments"))
	w.begin()
	flows := map[string][]*chatter{}
	idle := map[string][]waiting{}
	for _, pod := range []string{lost, orphaned, returns, moves} {
		for _, f := range families {
			w.seenEventually(pod, f.partner, f.vip)
			var flow *net.UDPConn
			w.in(pod, func() (err error) {
				flow, err = net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(netip.AddrPortFrom(f.partner, lab.UDPPort)))
				return err
			})
			t.Cleanup(func() { flow.Close() })
			flows[pod] = append(flows[pod], w.startChatter(flow))
			idle[pod] = append(idle[pod], w.openWaiting([]string{pod}, f.partner)...)
		}
	}
	w.goesBeside(2)
	w.goesBeside(3)
	w.must(w.agent(3).Kill())
	fromNode := w.FromNodes(2) // after the grace, the flows of lost start again as those of any unselected pod
	w.ExpectLeaks(func(r lab.Refusal) bool { return r.Protocol == "udp" && fromNode(r) })
	edited := time.Now()
	w.must(errors.Join(w.Annotate(lost, ""), w.Annotate(orphaned, ""), w.Annotate(returns, ""), w.Annotate(moves, "renamed")))
	w.awaitSelected(1, returns, false)
	w.must(w.Annotate(returns, "payments"))

	for _, c := range idle[lost] {
		w.must(c.client.SetReadDeadline(time.Now().Add(await.Limit)))
		if _, err := c.client.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
			t.Fatalf("%s ends with %v, and not with a reset", c, err)
		}
		if took := time.Since(edited); took < cluster.DeselectionGrace {
			t.Errorf("%s is reset after %v", c, took)
		}
	}
	// The partner answers only the VIP. A flow has ended if the other pods have had answers for a second without it.
	for _, flow := range append(flows[lost], flows[orphaned]...) {
		await.True(t, "the flow has ended", func() bool {
			return flows[returns][0].last().Sub(flow.last()) > time.Second && flows[moves][0].last().Sub(flow.last()) > time.Second
		})
		if took := flow.last().Sub(edited); took < cluster.DeselectionGrace/2 {
			t.Errorf("a flow has ended after %v", took)
		}
	}
	for _, c := range idle[orphaned] {
		port := fmt.Sprint(c.server.LocalAddr().(*net.TCPAddr).Port)
		if entries, _ := w.Exec("n1", "conntrack", "-L", "-p", "tcp", "--dport", port); strings.Contains(entries, "dport="+port) {
			t.Errorf("the holder still has %s", entries)
		}
	}
	w.hearsThePartner(append(idle[returns], idle[moves]...))
}

// While the gateway and the agent are down, a pod with another VIP gets the address of a deleted pod.
func TestANewPodGetsNoFormerFlowAfterARestartOfEverything(t *testing.T) {
	t.Parallel()
	w := newWorld(t, lab.Options{Nodes: 2, GatewayNodes: []int{1}, VIPs: []netip.Addr{theVIP, otherVIP}})
	w.must(w.Manifests.WriteRoute("payments", poolSpec([]netip.Addr{theVIP}, "")))
	w.must(w.Manifests.WriteRoute("other", poolSpec([]netip.Addr{otherVIP}, "")))
	w.begin()
	w.seenEventually(selected(2), partner, theVIP)
	sendsAs := func(pod string, want netip.Addr) {
		t.Helper()
		flow := w.speaker(pod) // always from the same port
		defer flow.Close()
		w.await(func() error {
			echo := make([]byte, 100)
			_, err := flow.Write([]byte("?"))
			w.must(errors.Join(err, flow.SetReadDeadline(time.Now().Add(time.Second))))
			if _, err = flow.Read(echo); err == nil && !bytes.HasPrefix(echo[1:], want.AsSlice()) {
				t.Fatalf("the partner sees %s as %v, want %s", pod, echo[1:5], want)
			}
			return err
		})
	}
	for role, j := range map[lab.Role]int{lab.Gateway: 1, lab.Agent: 2} {
		await.True(t, "the view is saved", func() bool {
			view, _ := os.ReadFile(filepath.Join(w.StateDir(role, j), fmt.Sprint(role, "-view.json")))
			return bytes.Contains(view, []byte(`"`+selected(2)+`"`))
		})
	}
	sendsAs(selected(2), theVIP)
	old, err := w.Pod(selected(2))
	w.must(errors.Join(err, w.gateway(1).Kill(), w.agent(2).Kill(), w.RemovePod(selected(2))))
	_, err = w.AddPod(lab.PodSpec{Name: "next", Node: 2, Addr: old.Addr})
	w.must(errors.Join(err, w.Annotate("next", "other")))
	w.restartGateway(1)
	_, err = w.StartAgent(2)
	w.must(err)
	w.await(w.ready(lab.Agent, 2))
	w.seenEventually("next", partner, otherVIP)
	if entries, _ := w.Exec("n1", "conntrack", "-L", "-p", "udp", "--sport", "4711"); strings.Contains(entries, "sport=4711") {
		t.Errorf("the holder still delivers the former pod's flow: %s", entries)
	}
	sendsAs("next", otherVIP)
}
