package agent

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/steer"
	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/internal/netfilter"
)

func TestWhichCallersGetAHint(t *testing.T) {
	now := time.Now()
	route := func(name, cidr string) cluster.Route {
		return cluster.Route{
			Name: name, VIPs: []netip.Addr{netip.MustParseAddr("192.0.2.10")}, Destinations: []cluster.Destination{{CIDR: netip.MustParsePrefix(cidr)}},
			NamespaceSelector: cluster.Selector{MatchLabels: map[string]string{"team": "shop"}},
		}
	}
	view := cluster.Snapshot{
		Routes:     []cluster.Route{route("payments", "203.0.113.0/24"), route("all", "0.0.0.0/0")},
		Namespaces: []cluster.Namespace{{Name: "shop", Labels: map[string]string{"team": "shop"}}, {Name: "crm"}},
		Nodes:      []cluster.Node{{Name: "n1", Addrs: []netip.Addr{netip.MustParseAddr("192.0.2.1")}}},
		Pods: []cluster.Pod{
			{Namespace: "shop", Name: "forgot"},
			{Namespace: "shop", Name: "other-route", Annotated: true, Annotation: "all"},
			{Namespace: "shop", Name: "selected", Annotated: true, Annotation: "payments"},
			{Namespace: "shop", Name: "opted-out", Annotated: true},
			{Namespace: "shop", Name: "heir-of-a-caller", Created: now.Add(2 * time.Hour)},
			{Namespace: "crm", Name: "stranger"},
		},
	}
	called := map[cluster.Call]time.Duration{}
	for i := range view.Pods {
		addr := netip.AddrFrom4([4]byte{10, 244, 1, byte(10 + i)})
		view.Pods[i].Node, view.Pods[i].Addrs = "n1", []netip.Addr{addr}
		called[cluster.Call{Src: addr, Dst: netip.MustParseAddr("203.0.113.5"), Protocol: cluster.TCP, Port: 443}] = steer.CallerTimeout
	}
	view.Pods = append(view.Pods, cluster.Pod{Namespace: "shop", Name: "quiet", Node: "n1", Addrs: []netip.Addr{netip.MustParseAddr("10.244.1.99")}})
	view.Routes[0].Destinations[0].Ports = []cluster.Port{{Protocol: cluster.TCP, First: 443, Last: 443}}
	plan, _ := cluster.Build(view, nil)
	for _, call := range []cluster.Call{{Dst: netip.MustParseAddr("203.0.113.5"), Port: 80}, {Dst: netip.MustParseAddr("198.51.100.5"), Port: 443}} {
		call.Src, call.Protocol = netip.MustParseAddr("10.244.1.99"), cluster.TCP // no route lists that port, or that address
		called[call] = steer.CallerTimeout
	}
	var h hints
	const both = "forgot: payments, other-route: all,payments"
	for _, c := range []struct {
		after time.Duration
		want  string
	}{{0, both}, {time.Minute, ""}, {hintEvery, both}} {
		var got []string
		for _, e := range h.update(view, plan, now.Add(c.after), called) {
			_, advice, _ := strings.Cut(e.Note, "To use the VIP 192.0.2.10, add the annotation sallyport.dev/egress-routes")
			got = append(got, e.Object.Name+advice)
		}
		if slices.Sort(got); strings.Join(got, ", ") != c.want || len(h.notes()) != 2 {
			t.Errorf("after %v the hints are %q, want %q; the notes are %v", c.after, got, c.want, h.notes())
		}
	}
}

func TestTheRulesForHintsHaveEachDestinationOnce(t *testing.T) {
	const routes = 10
	view := cluster.Snapshot{Nodes: []cluster.Node{{Name: "n1", Addrs: []netip.Addr{netip.MustParseAddr("192.0.2.1")}}}}
	for i := range byte(routes) {
		name, to := fmt.Sprint("r", i), netip.PrefixFrom(netip.AddrFrom4([4]byte{198, 18, i, 0}), 24)
		view.Routes = append(view.Routes, cluster.Route{Name: name, VIPs: []netip.Addr{netip.MustParseAddr("192.0.2.10")}, Destinations: []cluster.Destination{{CIDR: to}}})
		addr := netip.AddrFrom4([4]byte{10, 244, 1, 10 + i})
		view.Pods = append(view.Pods, cluster.Pod{Namespace: "shop", Name: name, Node: "n1", Addrs: []netip.Addr{addr}, Annotated: true, Annotation: name})
	}
	plan, _ := cluster.Build(view, nil)
	var table netfilter.Table
	steer.RecordUnselected(&table, cluster.NewAdvisor(view, plan.Of(inet.IPv4)))
	if targets := table.Classifiers[0].DefaultTargets; len(targets) != routes || len(table.Chains) != 2 {
		t.Errorf("the rules have %d chains and the destinations %v, want 2 and %d destinations", len(table.Chains), targets, routes)
	}
}
