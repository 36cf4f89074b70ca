package cluster

import (
	"net/netip"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/sallyport/sallyport/internal/netfilter"
)

func idOfRoute(r PlannedRoute) uint32 { return uint32(r.ID) }

// boxesOf returns the boxes of a source's first class, and then those of its second.
func boxesOf(c netfilter.Classifier, source int) []netfilter.Box {
	s := c.Sources[source]
	if s.Fallback == 0 {
		return netfilter.Flatten(c.Classes[s.Class])
	}
	return append(netfilter.Flatten(c.Classes[s.Class]), netfilter.Flatten(c.Classes[s.Fallback-1])...)
}

func verdictOf(boxes []netfilter.Box, to netip.Addr, port uint16) uint32 {
	for _, b := range boxes {
		if !to.Less(b.First) && !b.Last.Less(to) && b.FirstProtocol <= uint8(TCP) && uint8(TCP) <= b.LastProtocol && b.Ports.First <= port && port <= b.Ports.Last {
			return b.Value
		}
	}
	return 0
}

// tenantsPlan gives each of many pods the common routes, and one of its own. The first pod's is between them.
func tenantsPlan(tenants int, common []PlannedRoute, own func(i int) PlannedRoute) (plan Plan) {
	plan.Routes = slices.Insert(slices.Clone(common), len(common)/2, own(0))
	for i := range tenants {
		var routes []int
		for r := range len(common) + 1 {
			if i == 0 || r != len(common)/2 {
				routes = append(routes, r)
			}
		}
		if i > 0 {
			routes = append(routes, len(plan.Routes))
			plan.Routes = append(plan.Routes, own(i))
		}
		plan.Pods = append(plan.Pods, PlannedPod{Addr: netip.AddrFrom4([4]byte{10, 0, byte(i >> 8), byte(i)}), Routes: routes})
	}
	for i := range plan.Routes {
		plan.Routes[i].ID = uint16(i + 1)
	}
	return plan
}

func TestLayersChangeNoVerdict(t *testing.T) {
	at := func(i int) netip.Addr { return netip.AddrFrom4([4]byte{203, 0, 113, byte(i)}) }
	cidr := rapid.Custom(func(t *rapid.T) netip.Prefix {
		return netip.PrefixFrom(at(rapid.IntRange(0, 7).Draw(t, "address")), rapid.IntRange(29, 32).Draw(t, "bits")).Masked()
	})
	destination := rapid.Custom(func(t *rapid.T) Destination {
		return Destination{
			CIDR: cidr.Draw(t, "cidr"), Except: rapid.SliceOfN(cidr, 0, 1).Draw(t, "except"), implied: rapid.IntRange(0, 4).Draw(t, "implied") == 4,
			Ports: rapid.SampledFrom([][]Port{nil, {{TCP, 1, 1}}, {{TCP, 1, 2}}, {{TCP, 2, 2}}}).Draw(t, "ports"),
		}
	})
	route := rapid.Custom(func(t *rapid.T) PlannedRoute {
		return PlannedRoute{Destinations: rapid.SliceOfN(destination, 1, 2).Draw(t, "destinations")}
	})
	compare := func(t rapid.TB, plan Plan) {
		plain, layered := Classifier("", plan, idOfRoute), LayeredClassifier("", plan, idOfRoute)
		for source := range plan.Pods {
			got, want := boxesOf(layered, source), boxesOf(plain, source)
			for i := range 8 * 3 {
				if to, port := at(i/3), uint16(1+i%3); verdictOf(got, to, port) != verdictOf(want, to, port) {
					t.Fatalf("pod %d to %s:%d gets route %d, want %d", source, to, port, verdictOf(got, to, port), verdictOf(want, to, port))
				}
			}
		}
	}
	rapid.Check(t, func(t *rapid.T) {
		compare(t, tenantsPlan(minClassesToShare, rapid.SliceOfN(route, 1, 4).Draw(t, "common"), func(int) PlannedRoute { return route.Draw(t, "own") }))
	})
	// Of two common targets with one CIDR, one beats the own target, and the other does not.
	wide, inside := netip.PrefixFrom(at(0), 29), netip.PrefixFrom(at(4), 32)
	compare(t, tenantsPlan(minClassesToShare, []PlannedRoute{
		{Destinations: []Destination{{CIDR: inside}, {CIDR: wide, Ports: []Port{{TCP, 2, 2}}}}}, {Destinations: []Destination{{CIDR: wide, implied: true}}},
	}, func(int) PlannedRoute {
		return PlannedRoute{Destinations: []Destination{{CIDR: netip.PrefixFrom(at(4), 30), implied: true}}}
	}))
}

func TestCommonDestinationsAreStoredOnce(t *testing.T) {
	const tenants, shared = 300, 200
	var provider PlannedRoute
	for i := range shared {
		provider.Destinations = append(provider.Destinations, Destination{CIDR: netip.PrefixFrom(netip.AddrFrom4([4]byte{100, 64, byte(i), 0}), 24)})
	}
	for _, own := range []string{"203.0.113.9/32", "100.64.7.9/32", "0.0.0.0/0"} {
		plan := tenantsPlan(tenants, []PlannedRoute{provider}, func(int) PlannedRoute {
			return PlannedRoute{Destinations: []Destination{{CIDR: netip.MustParsePrefix(own)}}}
		})
		if n := len(slices.Concat(LayeredClassifier("", plan, idOfRoute).Classes...)); n != tenants+shared {
			t.Errorf("with own routes to %s, there are %d targets", own, n)
		}
	}
}
