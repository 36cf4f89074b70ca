package conditions

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/sallyport/sallyport/cluster"
)

// A whole view goes in, so that the test breaks with the problems' wording too.
func TestPodsAreToldWhatConcernsThem(t *testing.T) {
	node := cluster.Node{Name: "n1", Addrs: []netip.Addr{netip.MustParseAddr("10.0.0.1")}}
	pod := func(name, annotation, addr string) cluster.Pod {
		return cluster.Pod{
			Namespace: "shop", Name: name, UID: "uid-" + name, Node: "n1", Annotation: annotation, Annotated: true,
			Addrs: []netip.Addr{netip.MustParseAddr(addr)},
		}
	}
	onNode := pod("on-node", "payments", "10.0.0.1")
	onNode.HostNetwork = true
	route := func(name, vip, namespace string) cluster.Route {
		r := cluster.Route{Name: name, VIPs: []netip.Addr{netip.MustParseAddr(vip)}, Destinations: []cluster.Destination{{CIDR: netip.MustParsePrefix("203.0.113.0/24")}}}
		if namespace != "" {
			r.NamespaceSelector.MatchLabels = map[string]string{"name": namespace}
		}
		return r
	}
	snap := cluster.Snapshot{
		Routes: []cluster.Route{route("payments", "192.0.2.10", ""), route("kyc", "192.0.2.11", ""), route("closed", "192.0.2.10", "bank")},
		Pods: []cluster.Pod{
			pod("good", "payments,kyc", "10.244.1.2"), pod("stray", "paymnets", "10.244.1.3"),
			pod("mixed", "payments,closed", "10.244.1.4"), onNode, pod("plain", "", "10.244.1.5"),
		},
		Namespaces: []cluster.Namespace{{Name: "shop"}}, Nodes: []cluster.Node{node},
	}
	plan, problems := cluster.Build(snap, nil)
	got := PodEvents(snap.Pods, plan, problems)
	event := func(name, reason, note string) Event {
		return Event{
			Object: Object{Kind: "Pod", Namespace: "shop", Name: name, UID: "uid-" + name}, Warning: reason != Steered, Reason: reason, Action: "Steer", Note: note,
		}
	}
	want := []Event{
		event("good", Steered, "new connections use the EgressRoutes kyc (VIP 192.0.2.11), payments (VIP 192.0.2.10)"),
		event("mixed", Steered, "new connections use the EgressRoutes payments (VIP 192.0.2.10)"),
		event("mixed", "NotAllowed", "metadata.annotations[sallyport.dev/egress-routes]: EgressRoute closed does not allow namespace shop: "+
			"remove the route from the annotation, or name one that allows the namespace"),
		event("on-node", "HostNetwork", "spec.hostNetwork: the pod shares its node's address, so EgressRoute payments cannot steer its traffic: remove hostNetwork, or remove the route from the pod"),
		event("stray", "UnknownRoute", "metadata.annotations[sallyport.dev/egress-routes]: there is no EgressRoute paymnets: create it, or correct the annotation (did you mean payments?)"),
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
	if again := AddedEvents(got, PodEvents(snap.Pods, plan, problems)); len(again) > 0 {
		t.Errorf("told again: %v", again)
	}
	if news := AddedEvents(got[1:], got); len(news) != 1 || news[0] != got[0] {
		t.Errorf("fresh: %v", news)
	}
}

func TestAPodsNewestEventIsTrue(t *testing.T) {
	payments := []cluster.Route{{
		Name: "payments", VIPs: []netip.Addr{netip.MustParseAddr("192.0.2.10")}, Destinations: []cluster.Destination{{CIDR: netip.MustParsePrefix("203.0.113.0/24")}},
	}}
	snap := cluster.Snapshot{
		Routes:     payments,
		Pods:       []cluster.Pod{{Namespace: "shop", Name: "web", Node: "n1", Addrs: []netip.Addr{netip.MustParseAddr("10.244.1.2")}}},
		Namespaces: []cluster.Namespace{{Name: "shop", Annotated: true}},
		Nodes:      []cluster.Node{{Name: "n1", Addrs: []netip.Addr{netip.MustParseAddr("10.0.0.1")}}},
	}
	pod := &snap.Pods[0]
	namespace := &snap.Namespaces[0]
	reported := func(field string, effect cluster.Effect) func() {
		return func() {
			payments[0].Reported = cluster.Reported{Problems: []cluster.Problem{
				{Object: cluster.KindRoute.Named("payments"), Field: field, Reason: "Any", Message: "the cause", Effect: effect},
			}}
		}
	}
	var before []Event
	for _, step := range []struct {
		name, reasons, note string
		change              func()
	}{
		{"never selected", "", "", func() {}},
		{"a typo in the namespace", "UnknownRoute", "did you mean payments?", func() { namespace.Annotation = "Payment" }},
		{"corrected", "Steered", "", func() { namespace.Annotation = "payments" }},
		{"no change", "", "", func() {}},
		{"the route is deleted", "UnknownRoute", "Namespace shop: ", func() { snap.Routes = nil }},
		{"the route returns", "Steered", "", func() { snap.Routes = payments }},
		{"the gateways have yet to judge another VIP", "", "", func() {
			payments[0].VIPs[0] = other
			payments[0].Reported.Pending = true
		}},
		{"the route drops traffic", "Any", "EgressRoute payments (VIP 192.0.2.11): the cause", reported("", cluster.Drop)},
		{"the gateways have yet to judge a correction", "", "", func() { payments[0].Reported = cluster.Reported{Pending: true} }},
		{"its problem drops nothing", "Steered", "", reported("", cluster.NoEffect)},
		{"it drops only callbacks", "", "", reported("spec.callbacks", cluster.Drop)},
		{"a misspelt key", "Steered UnknownAnnotation", "did you mean sallyport.dev/egress-routes?", func() { pod.MisspeltKey = "sallyport.dev/route" }},
		{"only the warning ends", "Steered", "", func() { pod.MisspeltKey = "" }},
		{"the pod opts out", "NotSteered", "", func() { pod.Annotated = true }},
		{"a typo that does not apply", "", "", func() { *namespace = cluster.Namespace{Name: "shop", MisspeltKey: "sallyport.dev/route"} }},
		{"now it applies", "UnknownAnnotation", "Namespace shop: ", func() { pod.Annotated = false }},
		{"the pod ends", "", "", func() { pod.Ended = true }},
	} {
		step.change()
		plan, problems := cluster.Build(snap, nil)
		now := PodEventsAfter(before, snap, plan, problems)
		var reasons []string
		var newest string
		for _, e := range ChangedEvents(snap.Pods, before, now) {
			reasons = append(reasons, e.Reason)
			newest = e.Note
		}
		if strings.Join(reasons, " ") != step.reasons || !strings.Contains(newest, step.note) {
			t.Errorf("%s: the events are %v, and the newest says %q", step.name, reasons, newest)
		}
		before = now
	}
}
