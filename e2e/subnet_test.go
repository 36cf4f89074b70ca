package e2e

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/datapath/steer"
	"github.com/sallyport/sallyport/e2e/lab"
)

// The area dist has the same with Docker.
func TestAPodStandsForASubnet(t *testing.T) {
	t.Parallel()
	vips := []netip.Addr{theVIP, lab.Twin(theVIP)}
	w := newWorld(t, lab.Options{Nodes: 2, GatewayNodes: []int{1}, PodsPerNode: 1, VIPs: vips})
	addr := netip.MustParseAddr("10.244.2.140")
	w.must(w.Manifests.WriteRoute("payments", fmt.Sprintf(`{vips: [%q, %q], namespaceSelector: {}, podSelector: {}, destinations: [{cidr: %s/32}, {cidr: "%s/128"}]}`,
		vips[0], vips[1], partner, partner6)))
	w.must(w.Manifests.WriteText("subnet.yaml", fmt.Sprintf(
		`{apiVersion: v1, kind: Pod, metadata: {name: network}, spec: {nodeName: n2}, status: {podIPs: [{ip: 10.244.2.128/25}, {ip: %q}]}}`, netip.PrefixFrom(lab.Twin(addr), 121).Masked())))
	w.must(w.StartAll())
	w.awaitReady()
	for _, name := range []string{"first", "second"} {
		_, err := w.AddPod(lab.PodSpec{Name: name, Node: 2, Addr: addr, Unlisted: true})
		w.must(err)
		w.sees(name, partner, vips[0])
		w.sees(name, partner6, vips[1])
		w.must(w.LosePod(name))
	}
	if s := w.status(lab.Agent, 2); len(s.Pods) != 4 || s.Dropped[steer.UnknownPod].Packets > 0 || len(s.Problems) > 0 {
		t.Errorf("%d entries for two dual-stack Pods, dropped %v, problems %v", len(s.Pods), s.Dropped, s.Problems)
	}
	if neighbours, err := w.Exec("n2", "ip", "neighbour", "show", "10.244.2.200", "nud", "all"); err != nil || neighbours != "" {
		t.Errorf("the agent has probed an unused address: %s %v", neighbours, err)
	}
	for source, want := range map[string]string{
		addr.String(): "Pod default/network has address 10.244.2.140, as part of 10.244.2.128/25",
		"network":     "Pod default/network has address 10.244.2.130, ",
		"172.17.0.3":  "no Pod has the address 172.17.0.3",
	} {
		if said, _ := w.Exec("n2", binary, "trace", source, "203.0.113.5:8443"); !strings.Contains(said, want) { // it fails, because n2 has no gateway
			t.Errorf("trace %s lacks %q:\n%s", source, want, said)
		}
	}
	w.must(w.Manifests.WriteText("absent.yaml", `{apiVersion: v1, kind: Pod, metadata: {name: absent}, spec: {nodeName: n1}, status: {podIP: 10.89.1.0/30}}`))
	_, err := w.Exec("n1", "iptables-nft", strings.Fields("-t raw -A PREROUTING -d 10.89.1.2 ! -i egress0 -j DROP")...) // as Docker 28 does
	w.must(err)
	w.await(func() error {
		said, _ := w.Exec("n1", binary, "status")
		if !strings.Contains(said, "drops all replies to 10.89.1.2") || !strings.Contains(said, "no interface of Node n1 is in 10.89.1.0/30") {
			return fmt.Errorf("status lacks what the host's agent knows:\n%s", said)
		}
		return nil
	})
	if said, _ := w.Exec("n1", binary, "trace", "10.89.1.2", "203.0.113.5:8443"); !strings.Contains(said, "trusted_host_interfaces=sally0") {
		t.Errorf("trace lacks Docker's rule:\n%s", said)
	}
	if notes := fmt.Sprint(w.status(lab.Agent, 2).Notes); strings.Contains(notes, "no interface") {
		t.Errorf("a subnet on the bridge is noted: %s", notes)
	}
	w.noLeak()
}
