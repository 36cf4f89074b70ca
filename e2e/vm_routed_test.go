//go:build vm

package e2e

import "testing"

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
	w.noLeak()
}
