package podstore

import (
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"testing"

	"github.com/sallyport/sallyport/cluster"
)

func addr(n byte) netip.Addr { return netip.AddrFrom4([4]byte{10, 0, 0, n}) }

// pod returns an unselected pod. Those with even numbers are on the gateway's node.
func pod(n byte) *cluster.Pod {
	return &cluster.Pod{Namespace: "shop", Name: fmt.Sprint(n), UID: "first", Node: fmt.Sprint("n", n%2), Addrs: []netip.Addr{addr(n)}}
}

func selected(p *cluster.Pod) *cluster.Pod {
	p.Labels = map[string]string{"app": "pay"}
	return p
}

type fixture struct {
	*Store
	t    *testing.T
	view cluster.Snapshot
}

// newFixture has the pods 1 to 9. A route to 0.0.0.0/0 selects pod 8.
func newFixture(t *testing.T) *fixture {
	f := &fixture{New("n0"), t, cluster.Snapshot{
		Namespaces: []cluster.Namespace{{Name: "shop"}}, Internal: []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")},
		Routes: []cluster.Route{{
			Name: "all", PodSelector: &cluster.Selector{MatchLabels: map[string]string{"app": "pay"}}, Destinations: []cluster.Destination{{CIDR: netip.MustParsePrefix("0.0.0.0/0")}},
		}},
	}}
	for n := range byte(9) {
		f.Put(Pack(pod(n + 1)))
	}
	f.Put(Pack(selected(pod(8))))
	f.shows("at first", "[8]")
	return f
}

func (f *fixture) shows(when, want string, further ...netip.Addr) {
	f.t.Helper()
	var names []string
	for _, p := range f.UpdateView(f.view, further) {
		names = append(names, p.Name)
	}
	if slices.Sort(names); fmt.Sprint(names) != want {
		f.t.Errorf("%s the view has %v, want %s", when, names, want)
	}
}

func (f *fixture) changes(p *cluster.Pod) {
	f.t.Helper()
	if !f.Put(Pack(p)) {
		f.t.Errorf("pod %s asks for no view", p.Name)
	}
}

func TestUnselectedPodsAskForNoView(t *testing.T) {
	f := newFixture(t)
	for n := range byte(8) {
		leaving := pod(n)
		leaving.Terminating = true
		if f.Put(Pack(pod(100+n))) || f.Put(Pack(leaving)) || f.Delete(Key("shop", leaving.Name)) {
			t.Errorf("replacing pod %d asks for a view", n)
		}
	}
	if f.Put(Pack(selected(pod(8)))) {
		t.Error("an update that changes nothing asks for a view")
	}
	f.shows("after the churn", "[8]")
}

func TestAPodStaysUntilItIsDeleted(t *testing.T) {
	f := newFixture(t)
	f.changes(selected(pod(3)))
	f.changes(pod(3))
	f.view.Routes = nil
	f.shows("after the selection has ended", "[3 8]")
	namesake := pod(3)
	namesake.UID = "second"
	f.changes(namesake)
	f.shows("with another pod of that name", "[8]")
}

func TestPodsThatShareAnAddressAreShownTogether(t *testing.T) {
	f := newFixture(t)
	successor := pod(1)
	successor.Addrs[0] = addr(8)
	f.changes(successor)
	usurper := selected(pod(3))
	usurper.Addrs[0] = addr(5)
	f.changes(usurper)
	f.shows("with shared addresses", "[1 3 5 8]")
}

func TestPodsAreShownByTheirAddresses(t *testing.T) {
	f := newFixture(t)
	if !f.Keep(addr(1)) || !f.Keep(addr(11)) || f.Keep(addr(11)) {
		t.Error("only the first connection of an address must ask for a view")
	}
	f.view.Services = []cluster.Service{{Ports: []cluster.ServicePort{{Pods: []netip.AddrPort{netip.AddrPortFrom(addr(3), 80), netip.AddrPortFrom(addr(33), 80)}}}}}
	f.view.Names = cluster.Names{addr(200): {"partner.example": {addr(7)}}}
	f.shows("with connections, endpoints, a claim and a hostname", "[1 3 5 7 8]", addr(5))
	f.changes(pod(11))
	f.changes(pod(33))
	f.shows("after late pods", "[1 11 3 33 5 7 8]")
}

func TestThePodsOfTheGatewaysNode(t *testing.T) {
	f := newFixture(t)
	f.changes(selected(pod(9)))
	f.Delete("shop/8")
	f.shows("for the pods' MTU", "[2 9]")
	f.view.Routes = append(f.view.Routes, cluster.Route{Name: "called", Callbacks: []cluster.Callback{{}}})
	f.shows("with callbacks", "[2 4 6 9]")
}

func TestFindReturnsAllOfAPod(t *testing.T) {
	want := cluster.Pod{
		Namespace: "a", Name: "b", UID: "c", Node: "d", Labels: map[string]string{"e": "f"}, Annotation: "g", Annotated: true, MisspeltKey: "h", HostNetwork: true, Ended: true,
		Terminating: true, Addrs: []netip.Addr{netip.MustParseAddr("2001:db8::1"), addr(50)}, Subnets: []netip.Prefix{netip.PrefixFrom(addr(50), 32)},
	}
	for field, value := range reflect.ValueOf(want).Fields() {
		if value.IsZero() && field.Name != "Created" {
			t.Errorf("add Pod.%s to Entry and to this test", field.Name)
		}
	}
	f := newFixture(t)
	f.Put(Pack(&want))
	if got, _ := f.Find("a", "b"); !reflect.DeepEqual(got, want) {
		t.Errorf("by name: %+v", got)
	}
	if got, _ := f.Find("", "10.0.0.5"); !reflect.DeepEqual(&got, pod(5)) {
		t.Errorf("by address: %+v", got)
	}
}

func TestAddressesWithoutPodsCostLaterViewsNothing(t *testing.T) {
	f := newFixture(t)
	allocations := func() float64 { return testing.AllocsPerRun(3, func() { f.UpdateView(f.view, nil) }) }
	before := allocations()
	for a, n := addr(20), 0; n < 10000; a, n = a.Next(), n+1 {
		f.Keep(a)
	}
	if after := allocations(); after > before+10 {
		t.Errorf("a view makes %v allocations, and made %v without the addresses", after, before)
	}
	f.changes(pod(21))
	f.shows("after a late pod", "[21 8]")
	f.Delete("shop/21")
	if f.Put(Pack(pod(21))) {
		t.Error("the next pod at the address asks for a view, although it has no connection")
	}
}
