package cluster_test

import (
	"net/netip"
	"reflect"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/cluster/podstore"
)

// conclusions returns all that a gateway derives from a view, except the routes to unselected pods.
func conclusions(s cluster.Snapshot) []any {
	plan, problems := cluster.Build(s, nil)
	plan.Members = slices.DeleteFunc(plan.Members, func(m cluster.Member) bool {
		return !slices.ContainsFunc(plan.Pods, func(p cluster.PlannedPod) bool { return p.Addr == m.Addr })
	})
	return []any{plan, problems, cluster.Notes(s)}
}

// drawOddSnapshot adds the rare pods that a gateway reports although no route selects them.
func drawOddSnapshot(t *rapid.T) cluster.Snapshot {
	const foreign = "io.kubernetes.pod.namespace"
	s := cluster.DrawSnapshot(t)
	s.Namespaces = append(s.Namespaces, cluster.Namespace{Name: "plain"})
	if len(s.Routes) > 0 && rapid.Bool().Draw(t, "foreign label") {
		s.Routes[0].PodSelector = &cluster.Selector{MatchLabels: map[string]string{foreign: "a"}}
	}
	for i := range s.Pods {
		p := &s.Pods[i]
		if rapid.Bool().Draw(t, "plain") {
			p.Namespace = "plain"
			p.Annotation = ""
			p.Annotated = false
		}
		switch rapid.IntRange(0, 12).Draw(t, "oddity") {
		case 3:
			p.MisspeltKey = "sallyport.dev/egress-route"
		case 4:
			p.Labels["sallyport.dev/egress-routes"] = "r0"
		case 5:
			p.Labels[foreign] = "b"
		case 6:
			p.Addrs = append(p.Addrs, netip.MustParseAddr("2001:db8::1"))
		}
	}
	return s
}

// The view is taken again only when the roster asks for that, as a gateway does.
func TestAGatewayConcludesTheSameWithoutTheOtherPods(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		pods := podstore.New("n0")
		var whole, narrow cluster.Snapshot
		for step := range 6 {
			next := drawOddSnapshot(t)
			changed := step%3 == 0
			switch {
			case changed:
				if step > 0 {
					next.Pods = whole.Pods
				}
				whole = next
			case len(next.Pods) > 0:
				p := rapid.SampledFrom(next.Pods).Draw(t, "pod")
				whole.Pods = append(slices.DeleteFunc(whole.Pods, func(other cluster.Pod) bool { return other.Name == p.Name }), p)
			case len(whole.Pods) > 0:
				whole.Pods = whole.Pods[1:]
			}
			if pods.ReplacePods(whole.Pods) || changed {
				narrow = whole
				narrow.Pods = pods.UpdateView(whole, nil)
			}
			if got, want := conclusions(narrow), conclusions(whole); !reflect.DeepEqual(got, want) {
				t.Fatalf("the narrow view gives\n%+v\nand the whole view\n%+v", got, want)
			}
		}
	})
}
