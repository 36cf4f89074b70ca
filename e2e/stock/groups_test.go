package stock

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/lab"
)

// The README's VIP belongs to n5 and n6. Three of the nodes n1 to n4 have the shared gateways, and the fourth is a spare
// node that would attract a drained gateway.
func TestGatewayGroups(t *testing.T) {
	usual := Nodes
	t.Cleanup(func() { Nodes = usual })
	Nodes = []int{1, 2, 3, 4, 5, 6}
	w := start(t, Options{CNI: Flannel})
	w.replicas = 5
	w.deploy(bystander, shop)
	w.publish(w.image, readersImage+":dev")
	u := w.newUser(t)
	tenant := []int{5, 6}
	gatewayOn := func(j int) string {
		return w.kubectl("-n", u.namespace, "get", "pods", "-l", "app.kubernetes.io/component=gateway", "--field-selector=spec.nodeName="+lab.NodeName(j), "-o=name")
	}
	w.step("install", func() {
		u.run("kubectl label node --all egress=shared && kubectl label node --overwrite n5 n6 egress=pci")
		u.edit("  vips:\n    - 192.0.2.10-192.0.2.13", "  replicas: 5\n  groupLabel: egress\n  vips:\n    - 192.0.2.10\n    - 192.0.2.11-192.0.2.13,node=egress=shared")
		u.edit("gateway:\n", "gateway:\n  timing: cloud\n") // six nodes share two CPUs
		u.install()
	})
	w.step("a typo stops the rollout at its first gateway", func() {
		before := strings.Fields(u.gatewayUIDs())
		u.edit("- 192.0.2.10\n", "- 192.0.2.10,node=egress=pic\n")
		u.fails(u.helm+" --timeout 40s", "Error")
		u.statusNames("4 of 5 gateways ready", "matches egress=pic")
		u.flows(bank, u.vip)
		if now := strings.Fields(u.gatewayUIDs()); !slices.Equal(now[:4], before[:4]) {
			w.t.Errorf("the bad rollout has gone too far: the pods were %s, and are %s", before, now)
		}
	})
	w.step("an upgrade adds node=", func() {
		u.edit("egress=pic", "egress=pci")
		u.install()
		w.holder(tenant...)
		u.statusNames("only on egress=pci (n5, n6)")
	})
	w.step("an upgrade to other nodes is refused", func() {
		u.edit("node=egress=pci", "node=n1,node=n2")
		u.fails(u.helm, "cannot go from n5, n6 to n1, n2 in one upgrade")
		u.edit("node=n1,node=n2", "node=egress=pci")
	})
	w.step("drains leave the group a gateway", func() {
		first := w.holder(tenant...)
		second := tenant[0] + tenant[1] - first
		u.run("kubectl drain --ignore-daemonsets " + lab.NodeName(first))
		w.holder(second)
		u.statusNames("4 of 5 gateways ready")
		u.fails("kubectl drain --ignore-daemonsets --timeout 15s "+lab.NodeName(second), "disruption budget")
		u.run("kubectl uncordon n5 n6")
		w.healthy()
	})
	w.step("a node is replaced by moving the label", func() {
		old := w.holder(tenant...)
		spare := Nodes[slices.IndexFunc(Nodes, func(j int) bool { return gatewayOn(j) == "" })]
		tenant = []int{spare, tenant[0] + tenant[1] - old}
		u.run(fmt.Sprintf("kubectl label node --overwrite n%d egress=pci && kubectl label node n%d egress-", spare, old))
		w.holder(tenant[1])
		u.run("kubectl -n " + u.namespace + " delete " + gatewayOn(old))
		w.healthy()
		u.statusNames(fmt.Sprintf("only on egress=pci (n%d, n%d)", tenant[0], tenant[1]))
	})
	w.step("a power cut", func() {
		dead := tenant[1]
		w.must(w.CutPower(dead))
		w.holder(tenant[0])
		w.flowsOn(slices.DeleteFunc(slices.Clone(Nodes), func(j int) bool { return j == dead }), bank, w.vip)
	})
}
