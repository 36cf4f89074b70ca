package e2e

import (
	"fmt"
	"net/netip"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/lab"
)

// A route whose name is taken blocks its own CIDRs, but nothing that the route in use steers.
func TestADuplicateRouteBlocksOnlyWhatNoRouteSteers(t *testing.T) {
	t.Parallel()
	w := newWorld(t, lab.Options{Nodes: 2, GatewayNodes: []int{1}})
	write := func(file, pod string, to netip.Prefix) {
		w.must(w.Manifests.WriteText(file, fmt.Sprintf(`{apiVersion: sallyport.dev/v1alpha1, kind: EgressRoute, metadata: {name: public},
  spec: {vip: %s, namespaceSelector: {}, podSelector: {matchLabels: {app: %s}}, destinations: [{cidr: %s}]}}`, theVIP, pod, to)))
	}
	inUse := netip.PrefixFrom(lab.PublicAddr, 30).Masked()
	write("public-1.yaml", selected(2), inUse)
	write("public-2.yaml", selected(2), inUse)
	write("public-3.yaml", selected(2), netip.PrefixFrom(lab.PublicAddr, 32))
	write("public-4.yaml", unselected(2), inUse)
	w.begin()
	w.says(lab.Agent, 2, "EgressRoute public", "is also in")
	w.seenEventually(selected(2), lab.PublicAddr, theVIP)
	if as, err := w.SeenAs(unselected(2), lab.PublicAddr, 400*time.Millisecond); err == nil {
		t.Errorf("the pod of the unused route is seen as %s", as)
	}
}
