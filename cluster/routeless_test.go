package cluster

import (
	"net/netip"
	"testing"
)

func TestWhichPodsAreRouteless(t *testing.T) {
	addrs := []netip.Addr{netip.MustParseAddr("10.244.1.10")}
	for name, c := range map[string]struct {
		pod          Pod
		pods, ranges int
	}{
		"its route":               {Pod{Namespace: "shop", Addrs: addrs, Annotated: true, Annotation: "open"}, 0, 0},
		"no annotation":           {Pod{Namespace: "shop", Addrs: addrs}, 0, 0},
		"a typo":                  {Pod{Namespace: "shop", Addrs: addrs, Annotated: true, Annotation: "open,opne"}, 1, 0},
		"not allowed":             {Pod{Namespace: "shop", Addrs: addrs, Annotated: true, Annotation: "private"}, 1, 0},
		"an unknown namespace":    {Pod{Namespace: "new", Addrs: addrs, Annotated: true, Annotation: "private"}, 1, 0},
		"a typo in the namespace": {Pod{Namespace: "typo", Addrs: addrs}, 1, 0},
		"opted out":               {Pod{Namespace: "typo", Addrs: addrs, Annotated: true}, 0, 0},
		"hostNetwork":             {Pod{Namespace: "typo", Addrs: addrs, HostNetwork: true}, 0, 0},
		"ended":                   {Pod{Namespace: "typo", Addrs: addrs, Ended: true}, 0, 0},
		"no address yet":          {Pod{Namespace: "typo"}, 0, 1},
	} {
		s := Snapshot{
			Routes:     []Route{{Name: "open"}, {Name: "private", NamespaceSelector: Selector{MatchLabels: map[string]string{"team": "a"}}}},
			Namespaces: []Namespace{{Name: "shop"}, {Name: "typo", Annotated: true, Annotation: "opne"}},
			Pods:       []Pod{c.pod},
		}
		_, found := Build(s, nil)
		got := NodeView{Snapshot: s, PlanProblems: found, PodRanges: UnknownPodRanges{Ranges: ranges("10.244.1.0/24")}}.routelessSenders()
		if len(got.Pods) != c.pods || len(got.UnknownIn) != c.ranges {
			t.Errorf("%s: the node blocks %v and %v", name, got.Pods, got.UnknownIn)
		}
	}
}

// The hold on unknown pods has only the addresses that the node knows, and the route's first pod on the node is unknown at first.
func TestUnknownPodsAreHeldWhileAHostnameIsAwaited(t *testing.T) {
	n := NodeView{Plan: Plan{Routes: []PlannedRoute{{Name: "a", AwaitsAddrs: true}}}, PodRanges: UnknownPodRanges{Ranges: ranges("10.244.1.0/24")}}
	if holds := n.Holds(); len(holds) != 1 || holds[0].Kind != HoldRouteless || len(holds[0].From.UnknownIn) != 1 {
		t.Errorf("the holds are %+v", holds)
	}
}
