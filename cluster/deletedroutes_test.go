package cluster

import (
	"net/netip"
	"slices"
	"testing"
	"time"
)

// shop is a node with a route for the pods with the label app=web.
type shop struct {
	view, before Snapshot
	vanished     DeletedRoutes
	now          time.Time
}

var shopPartner = Packet{Dst: netip.MustParseAddr("203.0.113.9"), Protocol: TCP, Port: 443}

func newShop() *shop {
	s := &shop{now: time.Unix(1e9, 0), view: Snapshot{
		Routes: []Route{{
			Name: "pay", VIPs: []netip.Addr{netip.MustParseAddr("192.0.2.10")}, Destinations: []Destination{{CIDR: netip.MustParsePrefix("203.0.113.0/24")}},
			NamespaceSelector: Selector{MatchLabels: map[string]string{"team": "shop"}}, PodSelector: &Selector{MatchLabels: map[string]string{"app": "web"}},
		}},
		Namespaces: []Namespace{{Name: "shop", Labels: map[string]string{"team": "shop"}}},
	}}
	s.addPod("web", "10.244.1.10")
	return s
}

func (s *shop) addPod(app, addr string) {
	s.view.Pods = append(slices.Clone(s.view.Pods), Pod{Namespace: "shop", Name: addr, UID: addr, Labels: map[string]string{"app": app}, Addrs: []netip.Addr{netip.MustParseAddr(addr)}})
}

// apply follows the view after some time.
func (s *shop) apply(after time.Duration) {
	s.now = s.now.Add(after)
	s.vanished = s.vanished.Follow(s.before, s.view, s.now)
	s.before = s.view
}

// delete deletes the route, and returns it.
func (s *shop) delete() Route {
	s.apply(0)
	r := s.view.Routes[0]
	s.view.Routes = nil
	s.apply(0)
	return r
}

// fate says what the node does to a new connection from the address.
func (s *shop) fate(addr string) string {
	plan, _ := Build(s.view, nil)
	for _, plan := range []Plan{plan, s.vanished.WithBlockingRoutes(new(Builder), s.view, plan)} { // the routes come before the holds
		for _, pod := range plan.Pods {
			if r, taken := plan.RouteOf(pod, shopPartner); taken && pod.Addr.String() == addr {
				if r.BlocksOnly {
					return "blocked"
				}
				return r.Name
			}
		}
	}
	return "free"
}

func TestAnInvalidRouteBlocksItsPodsUnlessItHasAValidVersion(t *testing.T) {
	s := newShop()
	s.addPod("db", "10.244.1.11")
	r := s.view.Routes[0]
	s.view.Invalid = []InvalidRoute{{Name: r.Name, NamespaceSelector: r.NamespaceSelector, PodSelector: *r.PodSelector, Destinations: r.Destinations}}
	s.view.Routes[0].Destinations = nil
	if got := s.fate("10.244.1.10"); got != "free" {
		t.Errorf("with a valid version, the connection is %s", got)
	}
	s.view.Routes = nil
	if selected, other := s.fate("10.244.1.10"), s.fate("10.244.1.11"); selected != "blocked" || other != "free" {
		t.Errorf("a selected pod is %s, and another is %s", selected, other)
	}
}

func TestAVanishedRouteBlocksItsPodsForAWhile(t *testing.T) {
	const first, second = "10.244.1.10", "10.244.1.11"
	for _, c := range []struct {
		name, pod, want string
		story           func(*shop)
	}{
		{"just before the end", first, "blocked", func(s *shop) { s.delete(); s.apply(DeletedRouteBlocksFor - time.Second) }},
		{"at the end", first, "free", func(s *shop) { s.delete(); s.apply(DeletedRouteBlocksFor) }},
		{"a route that fails open", first, "free", func(s *shop) { s.view.Routes[0].FailOpen = true; s.delete() }},
		{"an annotated pod", first, "blocked", func(s *shop) {
			s.view.Routes[0].PodSelector = nil
			s.view.Pods[0].Annotated, s.view.Pods[0].Annotation = true, "pay"
			s.delete()
		}},
		{"a new pod", second, "blocked", func(s *shop) { s.delete(); s.addPod("web", second) }},
		{"an unselected pod", second, "free", func(s *shop) { s.addPod("db", second); s.delete() }},
		{"a hostname", first, "blocked", func(s *shop) {
			s.view.Routes[0].Destinations = []Destination{{Host: "*.pay.example"}}
			s.view.Names = Names{s.view.Routes[0].VIP(): {"eu.pay.example": {shopPartner.Dst}}}
			s.delete()
			s.view.Names = nil
		}},
		{"a wider successor", first, "wide", func(s *shop) {
			r := s.delete()
			r.Name = "wide"
			r.Destinations = []Destination{{CIDR: netip.MustParsePrefix("0.0.0.0/0")}}
			s.view.Routes = []Route{r}
			s.apply(0)
		}},
		{"a renamed route that then loses the destination", first, "free", func(s *shop) {
			r := s.delete()
			r.Name = "renamed"
			s.view.Routes = []Route{r}
			s.apply(0)
			r.Destinations = nil
			s.view.Routes = []Route{r}
			s.apply(0)
		}},
		{"a Pod and a Namespace in the route's file", first, "blocked", func(s *shop) {
			s.view.Pods[0].UID = ""
			s.apply(0)
			s.view = Snapshot{}
			s.apply(0)
		}},
		{"another Pod at that address", first, "free", func(s *shop) {
			s.view.Pods[0].UID = ""
			s.view.Pods[0].Name = "container"
			s.delete()
			s.view.Pods = nil
			s.addPod("db", first)
		}},
		{"a terminating pod", first, "blocked", func(s *shop) { s.view.Pods[0].Terminating = true; s.delete(); s.apply(time.Hour); s.apply(time.Hour) }},
		{"its neighbour", second, "free", func(s *shop) {
			s.view.Pods[0].Terminating = true
			s.addPod("web", second)
			s.delete()
			s.apply(time.Hour)
		}},
	} {
		s := newShop()
		c.story(s)
		if got := s.fate(c.pod); got != c.want {
			t.Errorf("%s: the connection is %s, want %s", c.name, got, c.want)
		}
		s.view.Pods = nil
		if s.apply(DeletedRouteBlocksFor); len(s.vanished.Routes)+len(s.vanished.Pods)+len(s.vanished.Namespaces) > 0 {
			t.Errorf("%s: %+v is left after the pods have gone", c.name, s.vanished)
		}
	}
}
