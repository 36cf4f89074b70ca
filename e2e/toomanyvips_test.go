package e2e

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/steer"
	"github.com/sallyport/sallyport/e2e/lab"
)

func TestARouteWithTooManyVIPsBlocksNoOther(t *testing.T) {
	t.Parallel()
	vips, mask := vipsFrom(theVIP, 5), []string{"--mark-mask", "0x300"} // room for two VIPs
	w := newWorld(t, lab.Options{Nodes: 2, GatewayNodes: []int{1}, VIPs: vips[:2], GatewayArgs: mask, AgentArgs: mask})
	w.must(w.Manifests.WriteRoute("payments", poolSpec(vips[:1], "")))
	w.begin()
	crawler := func(pool ...netip.Addr) {
		w.must(w.Manifests.WriteRoute("crawler", strings.Replace(poolSpec(pool, "podSelector: {}"), partner.String(), lab.PublicAddr.String(), 1)))
	}
	crawler(vips[2:]...)
	for j := 1; j <= 2; j++ {
		w.await(func() error {
			problems := w.status(lab.Agent, j).Problems
			if !slices.ContainsFunc(problems, func(p cluster.Problem) bool {
				return p.Object.Name == "crawler" && strings.Contains(p.Message, "do not fit --mark-mask")
			}) {
				return fmt.Errorf("the agent of n%d does not name the route: %v", j, problems)
			}
			return nil
		})
	}
	w.await(func() error { // an agent reports a problem before the rules are in the kernel
		if _, err := w.SeenAs(selected(2), lab.PublicAddr, time.Second); w.status(lab.Agent, 2).Dropped[steer.NoVIPInFamily].Packets == 0 {
			return errors.Join(errors.New("the agent has rejected nothing"), err)
		}
		return nil
	})
	if seen, err := w.SeenAs(selected(2), lab.PublicAddr, time.Second); err == nil {
		t.Fatalf("a pod of the route without fwmarks got out as %s", seen)
	}

	// Another route can still gain a pod and take the last fwmark.
	w.must(w.Manifests.WriteRoute("payments", poolSpec(vips[:2], "")))
	w.seenEventually(w.podWith("late", 2, vips[1], vips[:2]), partner, vips[1])

	crawler(vips[0])
	w.seenEventually(selected(2), lab.PublicAddr, vips[0])
}

func TestAGatewayReportsAMaskThatOverlapsRouteIDs(t *testing.T) {
	t.Parallel()
	mask := []string{"--mark-mask", "0x1f0000"}
	w := newWorld(t, lab.Options{Nodes: 1, GatewayNodes: []int{1}, GatewayArgs: mask, AgentArgs: mask})
	w.begin()
	problems := w.status(lab.Gateway, 1).Problems
	if !slices.ContainsFunc(problems, func(p cluster.Problem) bool { return p.Object.Name == "--mark-mask 0x1f0000" }) {
		t.Errorf("the gateway reports %v", problems)
	}
}
