package e2e

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/lab"
)

// So many pods have a route of their own that the common route's destinations are stored once, on the node and on the gateways.
func TestTheNarrowestRouteWinsBesideACommonOne(t *testing.T) {
	t.Parallel()
	const tenants = 16
	common, own := theVIP, theVIP.Next()
	w := newWorld(t, lab.Options{Nodes: 2, GatewayNodes: []int{1}, VIPs: []netip.Addr{common, own}})
	route := func(name string, vip netip.Addr, destination string) {
		w.must(w.Manifests.WriteRoute(name, fmt.Sprintf("{vip: %s, namespaceSelector: {}, destinations: [{cidr: %s}]}", vip, destination)))
	}
	route("common", common, "203.0.113.8/30")
	cases := []struct {
		destination string
		public      netip.Addr
	}{{"203.0.113.9/32", own}, {"203.0.113.0/24", common}, {"198.51.100.0/24", common}}
	for i := range tenants {
		name := fmt.Sprint("tenant-", i)
		route(name, own, cases[i%len(cases)].destination)
		_, err := w.AddPod(lab.PodSpec{Name: name, Node: 2})
		w.must(err)
		w.must(w.Annotate(name, "common,"+name))
	}
	w.begin()
	for i, c := range cases {
		w.seenEventually(fmt.Sprint("tenant-", i), lab.PublicAddr, c.public)
	}
	for j := 1; j <= 2; j++ {
		if rules, _ := w.Exec(lab.NodeName(j), "nft", "list ruleset"); !strings.Contains(rules, "-seconds") {
			t.Errorf("n%d has no second classes", j)
		}
	}
}
