package e2e

import (
	"net/netip"
	"testing"

	"github.com/sallyport/sallyport/e2e/await"
)

// The route's VIP is mistyped, and the pod knows the hostname's addresses from before the route.
func TestLeaksToAHostnameWithoutAHolderAreHeldAndNothingElse(t *testing.T) {
	w, zone, _ := hostWorld(t)
	bank, elsewhere := netip.MustParseAddr("198.18.7.1"), netip.MustParseAddr("198.18.99.1")
	zone.Set("bank.example", bank.String())
	w.connectsAs(selected(2), bank, w.NodeIP(2))
	const spec = "{vips: [192.0.2.99], namespaceSelector: {}, destinations: [{host: bank.example}, {host: '*.bank.example'}]}"
	w.must(w.Manifests.WriteRoute("public", spec))
	await.True(t, "the hostname's address is held", func() bool {
		_, err := w.connect(selected(2), bank, lostAfter)
		return err != nil
	})
	for range 2 {
		w.connectsAs(selected(2), elsewhere, w.NodeIP(2))
		if as, err := w.connect(selected(2), bank, lostAfter); err == nil {
			t.Fatalf("the pod has reached the hostname's address as %s", as)
		}
		w.must(w.agent(2).Stop())
		w.runAgent()
	}
}
