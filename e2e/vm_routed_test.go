//go:build vm

package e2e

import (
	"testing"

	"github.com/sallyport/sallyport/e2e/lab"
)

// The relays depend on the netdev hooks, which have changed a lot between kernel versions.
func TestVMRelays(t *testing.T) {
	w := startRelayWorld(t, anchoredCloud(), families)
	w.moveTo(1)
	w.settles()
	w.Cloud.Fail(1, 2, 3)
	w.moveTo(2) // the cloud keeps delivering to n1
	for _, s := range w.sides {
		w.seenEventually(selected(4), s.partner, s.vip)
		w.transfers(selected(4), s, 100_000)
	}
	w.pings(selected(4), partner, "-s", "3000")
}

// The route stays with the gateway that is killed, so its kernel must begin to relay by itself.
func TestVMRelaysAfterAKill(t *testing.T) {
	w := startRelayWorld(t, lab.Options{Nodes: 3, GatewayNodes: []int{1, 2, 3}, PodsPerNode: 1}, families)
	w.moveTo(1)
	w.must(w.RouteVIPs(1))
	for _, s := range w.sides {
		w.sees(selected(3), s.partner, s.vip)
	}
	w.must(w.gateway(1).Kill())
	for _, s := range w.sides {
		w.holderOf(s.vip, 2, 3)
		w.sees(selected(3), s.partner, s.vip)
	}
}
