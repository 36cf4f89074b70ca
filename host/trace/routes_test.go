package trace

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/cluster"
)

// twoTeams has the pod shop/web. The route batch is another team's, and has every destination.
func twoTeams(annotation string) cluster.Snapshot {
	route := func(name, team, cidr string, pods *cluster.Selector) cluster.Route {
		return cluster.Route{
			Name: name, VIPs: []netip.Addr{netip.MustParseAddr("192.0.2.10")}, PodSelector: pods,
			NamespaceSelector: cluster.Selector{MatchLabels: map[string]string{"team": team}},
			Destinations:      []cluster.Destination{{CIDR: netip.MustParsePrefix(cidr)}},
		}
	}
	return cluster.Snapshot{
		Routes: []cluster.Route{
			route("batch", "batch", "0.0.0.0/0", &cluster.Selector{}),
			route("ledger", "shop", "198.51.100.0/24", &cluster.Selector{MatchLabels: map[string]string{"app": "ledger"}}),
			route("payments", "shop", "203.0.113.0/24", nil),
		},
		Namespaces: []cluster.Namespace{{Name: "shop", Labels: map[string]string{"team": "shop"}}},
		Pods: []cluster.Pod{{
			Namespace: "shop", Name: "web", Addrs: []netip.Addr{netip.MustParseAddr("10.244.1.2")}, Annotation: annotation, Annotated: annotation != "",
		}},
	}
}

func TestNoAdviceLeadsToAnotherTeamsRoute(t *testing.T) {
	q := Question{Namespace: "shop", Pod: "web", Packet: cluster.Packet{Dst: netip.MustParseAddr("203.0.113.9"), Protocol: cluster.TCP, Port: 443}}
	for _, annotation := range []string{"", "batch", "ledger"} {
		view := cluster.Explain(twoTeams(annotation), q.Namespace, q.Pod, q.Packet)
		r := Walk(Facts{Question: q, Agent: &Agent{Common: Common{Live: true, View: view}}})
		wrong := r.Steps[r.FirstWrong-1]
		if !strings.HasSuffix(wrong.Cure, "the destination: payments") || strings.Contains(wrong.Cure, "label") ||
			strings.Contains(fmt.Sprint(r.Steps), "batch") != (annotation == "batch") {
			t.Errorf("with the annotation %q, the advice leads to another team's route: %+v", annotation, r.Steps)
		}
	}
}

func TestRoutesSaysWhyARouteDoesNotSelect(t *testing.T) {
	for annotation, wants := range map[string][]string{
		"": {
			"payments allows the namespace, but it has no podSelector, and no annotation", "ledger allows the namespace, but its podSelector (app=ledger) does not match",
			"do not allow namespace shop: batch", "wrong no route selects",
		},
		"payments":       {"ok EgressRoute payments selects the pod by the pod's annotation, with VIP 192.0.2.10, for 203.0.113.0/24", "replaces its namespace's"},
		"batch,paymnets": {"batch, which does not allow namespace shop", "paymnets, which does not exist"},
	} {
		r := Routes(Question{Namespace: "shop", Pod: "web"}, twoTeams(annotation))
		for _, want := range wants {
			if !strings.Contains(fmt.Sprint(r.Steps), want) || (r.FirstWrong == 0) != (annotation == "payments") {
				t.Errorf("with the annotation %q, want %q: %+v", annotation, want, r)
			}
		}
	}
}

func TestAMistypedNamespaceIsNotBlamedOnThePodSelector(t *testing.T) {
	q := Question{Namespace: "shop", Pod: "web", Packet: cluster.Packet{Dst: netip.MustParseAddr("192.0.2.99"), Protocol: cluster.TCP, Port: 443}}
	r := Walk(Facts{Question: q, Agent: &Agent{Common: Common{Live: true, View: cluster.Explain(twoTeams(""), q.Namespace, q.Pod, q.Packet)}}})
	if found := r.Steps[r.FirstWrong-1].Found; !strings.Contains(found, "no route with this destination allows namespace shop") {
		t.Error(found)
	}
}
