package survey

import (
	"encoding/json"
	"net/netip"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/api/v1alpha1"
	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/status"
)

var vip = netip.MustParseAddr("192.0.2.10")

// gatewaySays is a gateway with one VIP as it sees it.
func gatewaySays(pod, holder string, held bool, voters ...string) Member {
	return Member{Program: "gateway", Pod: pod, Node: "node of " + pod, Status: &status.Status{
		VIPs: []status.VIP{{Addr: vip, Holder: holder, Held: held, Term: 7, Voters: voters, Replicas: 3}},
	}}
}

func TestTheHoldersOwnWordCounts(t *testing.T) {
	silent := Member{Program: "gateway", Pod: "gw-0"}
	for _, test := range []struct {
		name                 string
		gateways             []Member
		holder, node, voters string
		note                 string
	}{
		{"agreed", []Member{gatewaySays("gw-0", "gw-1", false, "gw-0", "gw-1", "gw-2"), gatewaySays("gw-1", "gw-1", true, "gw-0", "gw-1")},
			"gw-1", "node of gw-1", "gw-0 gw-1", ""},
		{"another has not heard of it", []Member{gatewaySays("gw-1", "gw-1", true, "gw-0", "gw-1"), gatewaySays("gw-2", "", false, "gw-2")},
			"gw-1", "node of gw-1", "gw-0 gw-1", ""},
		{"the holder does not answer", []Member{silent, gatewaySays("gw-1", "gw-0", false, "gw-0", "gw-1")},
			"gw-0", "", "gw-0 gw-1", "the holder does not answer"},
		{"no quorum", []Member{silent, gatewaySays("gw-1", "", false, "gw-1")},
			"", "", "gw-1", "too few gateways reach each other"},
		{"two holders", []Member{gatewaySays("gw-0", "gw-0", true, "gw-0", "gw-2"), gatewaySays("gw-1", "gw-1", true, "gw-1", "gw-2")},
			"gw-0", "node of gw-0", "gw-0 gw-2", "held by gw-0 and gw-1 at once"},
	} {
		t.Run(test.name, func(t *testing.T) {
			got := mergeVIPs(test.gateways)
			if len(got) != 1 {
				t.Fatalf("%+v", got)
			}
			v := got[0]
			if v.Holder != test.holder || v.Node != test.node || strings.Join(v.Voters, " ") != test.voters || !strings.Contains(v.Note, test.note) || (test.note == "") != (v.Note == "") {
				t.Errorf("%+v", v)
			}
		})
	}
}

func TestAProblemThatManyHaveIsToldOnce(t *testing.T) {
	shared := cluster.Problem{Object: cluster.ObjectOf("Pod shop/a"), Reason: cluster.UnknownRoute, Message: "there is no such route"}
	a, b := gatewaySays("gw-0", "gw-0", true), gatewaySays("gw-1", "gw-0", false)
	a.Status.Problems, a.Status.Notes, b.Status.Notes = []cluster.Problem{shared}, []cluster.Problem{shared}, []cluster.Problem{shared}
	b.Status.Problems = []cluster.Problem{shared, {Object: cluster.ObjectOf("Gateway gw-1"), Reason: cluster.Misconfigured, Message: "its own"}}
	o := overview([]Member{a, b, {Program: "agent", Pod: "silent"}}, nil)
	if len(o.Problems) != 2 || len(o.Notes) != 1 || len(o.Gateways) != 2 || len(o.Agents) != 1 {
		t.Errorf("%+v", o)
	}
	// Scripts read it: lists are lists, even empty.
	text, err := json.Marshal(overview(nil, nil))
	if err != nil || strings.Contains(string(text), "null") {
		t.Errorf("%s %v", text, err)
	}
}

// A gateway asks the nodes whether an agent is there, and firewalls may swallow the question.
func TestSelectedPodsOnNodesWithoutAnAgentAreNamed(t *testing.T) {
	pod := func(name, node, address string) status.Pod {
		return status.Pod{Namespace: "shop", Name: name, Node: node, Addr: netip.MustParseAddr(address), Routes: []string{"payments"}}
	}
	gateway := gatewaySays("gw-0", "gw-0", true)
	gateway.Status.Routes = []status.Route{{Name: "kyc"}, {Name: "payments"}}
	gateway.Status.Pods = []status.Pod{pod("a", "n1", "10.244.1.1"), pod("b", "n2", "10.244.2.1"), pod("c", "n3", "10.244.3.1"), pod("b", "n2", "2001:db8:244::1"), pod("d", "n2", "2001:db8:244::2")}
	agents := []Member{{Program: "agent", Node: "n1"}, {Program: "agent", Node: "n3", Problem: "does not answer"}}
	r := release{members: append(agents, gateway, gateway)}
	o := overview(r.members, nil, r.routesWithoutAgent()...)
	if len(o.Problems) != 1 || !strings.HasPrefix(o.Problems[0].String(), "EgressRoute payments: selected pods use the node's IP because no agent steers them: 2 on Node n2; run an agent there") {
		t.Errorf("%v", o.Problems)
	}
	if found := (release{members: append(agents, gateway, Member{Program: "agent", Node: "n2"})}).routesWithoutAgent(); len(found) > 0 {
		t.Errorf("with an agent on each node: %v", found)
	}
	r.DaemonSets = append(r.DaemonSets, daemonSet("agent", 3))
	if found := r.routesWithoutAgent(); len(found) > 0 {
		t.Errorf("while an agent's pod is replaced: %v", found)
	}
}

func TestARouteShowsBothVIPs(t *testing.T) {
	o := overview(nil, []v1alpha1.EgressRoute{
		{Spec: v1alpha1.EgressRouteSpec{VIP: "192.0.2.10"}},
		{Spec: v1alpha1.EgressRouteSpec{VIPs: []v1alpha1.VIP{"192.0.2.10", "2001:db8:2::10"}}},
	})
	if one, both := o.Routes[0].VIP, o.Routes[1].VIP; one != "192.0.2.10" || both != "192.0.2.10, 2001:db8:2::10" {
		t.Errorf("%q and %q", one, both)
	}
}

func TestTheGatewayThatStopsARolloutDoesNotSpeakForTheOthersVIPs(t *testing.T) {
	wrong := Member{Program: "gateway", Status: &status.Status{Problems: []cluster.Problem{{Reason: cluster.UnknownVIP}}}}
	for ready, want := range map[bool]int{true: 0, false: 1} {
		if o := overview([]Member{wrong, {Program: "gateway", Ready: ready, Status: &status.Status{}}}, nil); len(o.Problems) != want {
			t.Errorf("beside a gateway that is ready (%t): %v", ready, o.Problems)
		}
	}
}
