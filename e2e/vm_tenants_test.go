//go:build vm

package e2e

import (
	"testing"

	"github.com/sallyport/sallyport/e2e/lab"
)

// The tenants' networks are VLANs on the bond that also carries the nodes' own network.
func TestVMNetworkTenantVLANs(t *testing.T) {
	w := prepareFor(t, lab.Options{GatewayArgs: []string{"--timing", "wan"}}, families) // eight VIPs keep an emulated CPU busy
	w.eachNode(func(j int, _ string) { w.bond(j, "eth0", ""); w.address(j) })
	prepareNetworks(w, func(node string, n tenantNetwork) {
		id := 100 + n.subnet.Addr().As4()[2]
		w.run(node, "ip link add %s link eth0 type vlan id %d", n.name, id)
		w.run(lab.Switch, "for p in %[1]s %[1]s-b; do ip link add $p.%[2]d link $p master %[3]s up type vlan id %[2]d; done", node, id, n.name)
	}).keepsApart(5 * emulatedPace)
}
