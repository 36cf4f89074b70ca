package steer

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/internal/inet"
	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// tenants returns the plan of 20 routes to 0.0.0.0/0 with a pod each, on nodes whose addresses have gaps.
func tenants(nodes int) cluster.Plan {
	var s cluster.Snapshot
	for i := range byte(nodes) {
		s.Nodes = append(s.Nodes, cluster.Node{
			Name: fmt.Sprint("n", i), Addrs: []netip.Addr{netip.AddrFrom4([4]byte{172, 16, i, 7})}, PodCIDRs: []netip.Prefix{netip.PrefixFrom(netip.AddrFrom4([4]byte{10, i, 0, 0}), 24)},
		})
	}
	for i := range byte(20) {
		name := fmt.Sprint("tenant-", i)
		s.Routes = append(s.Routes, cluster.Route{
			Name: name, RouteOptions: cluster.RouteOptions{Exclusive: true},
			VIPs: []netip.Addr{netip.MustParseAddr("192.0.2.10")}, Destinations: []cluster.Destination{{CIDR: netip.MustParsePrefix("0.0.0.0/0")}},
		})
		s.Pods = append(s.Pods, cluster.Pod{Name: name, Node: "n0", Annotated: true, Annotation: name, Addrs: []netip.Addr{netip.AddrFrom4([4]byte{10, 0, 0, i})}})
	}
	plan, _ := cluster.Build(s, nil)
	return plan.Of(inet.IPv4)
}

func TestANodeCostsTheSameWithAnyNumberOfRoutes(t *testing.T) {
	entries := func(plan cluster.Plan) map[string]int {
		retries := NewRetries(plan)
		caught := NewCaught()
		pods := cluster.UnknownPodRanges{Ranges: []netip.Prefix{netip.MustParsePrefix("10.0.0.0/24")}}
		caught.Add(nodeWith(plan, pods, nil), cluster.Hairpin{}, Responses{})
		n := map[string]int{"retries": len(retries.Destinations) + len(retries.Except), "caught": len(caught.Except)}
		for _, targets := range caught.Classes {
			n["caught"] += len(nf.Flatten(targets))
		}
		for _, c := range nodeWith(plan, pods, nil).Table().Classifiers {
			n[c.Name] = len(c.Except) + len(nf.Flatten(c.DefaultTargets))
			for _, targets := range c.Classes {
				n[c.Name] += len(nf.Flatten(targets))
			}
		}
		return n
	}
	few := entries(tenants(10))
	many := entries(tenants(110))
	for _, name := range []string{routeClassifier, "hold-unknown", "hold-exclusive", "retries", "caught"} {
		if added := many[name] - few[name]; added != 200 {
			t.Errorf("%s: 100 nodes add %d entries, want one for each address and pod CIDR", name, added)
		}
	}
}

func TestNothingTakesTheClustersOwnAddresses(t *testing.T) {
	plan := tenants(3)
	_, blocked := nodeWith(plan, cluster.UnknownPodRanges{}, nil).BlockedCIDRs()
	for text, want := range map[string]bool{"172.16.2.7": false, "172.16.2.8": true, "10.1.0.255": false, "10.1.1.0": true, "192.0.2.10": false, "224.0.0.1": false} {
		to := netip.MustParseAddr(text)
		_, routed := plan.RouteOf(plan.Pods[0], cluster.Packet{Dst: to, Protocol: cluster.TCP, Port: 443})
		taken := plan.MatchesAnyRoute(to, cluster.TCP, 443)
		if shut := slices.ContainsFunc(blocked, func(p netip.Prefix) bool { return p.Contains(to) }); routed != want || taken != want || shut != want {
			t.Errorf("%s: RouteOf is %t, Takes %t and Blocked %t, want %t", to, routed, taken, shut, want)
		}
	}
}
