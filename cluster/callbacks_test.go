package cluster

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/internal/inet"
)

func ranges(texts ...string) (out []netip.Prefix) {
	for _, s := range texts {
		out = append(out, cidr(s))
	}
	return out
}

// A Service answers at the VIPs of the routes that it names, as far as these consent.
func TestCallbacks(t *testing.T) {
	at := func(texts ...string) (out []netip.AddrPort) {
		for _, s := range texts {
			out = append(out, netip.MustParseAddrPort(s))
		}
		return out
	}
	view := func(services ...Service) Snapshot {
		return Snapshot{
			Routes: []Route{
				{Name: "payments", VIPs: []netip.Addr{addr("192.0.2.10"), addr("2001:db8:2::10")}, NamespaceSelector: Selector{MatchLabels: map[string]string{"team": "checkout"}},
					Callbacks: []Callback{
						{From: ranges("198.51.100.0/24", "2001:db8:7::/48"), Ports: []Port{{TCP, 443, 443}}},
						{From: ranges("203.0.113.0/24"), Ports: []Port{{TCP, 443, 444}, {UDP, 53, 53}}},
					}},
				{Name: "settlement", VIPs: []netip.Addr{addr("192.0.2.10")}, Callbacks: []Callback{{From: ranges("198.51.0.0/16", "192.88.99.0/24", "203.0.113.7/32"), Ports: []Port{{TCP, 443, 443}}}}},
			},
			Pods: []Pod{
				{Namespace: "shop", Name: "web-0", Node: "n1", Addrs: []netip.Addr{addr("10.244.1.1"), addr("2001:db8:244::1")}},
				{Namespace: "shop", Name: "web-1", Node: "n1", Addrs: []netip.Addr{addr("10.244.1.2")}},
			},
			Namespaces: []Namespace{{Name: "shop", Labels: map[string]string{"team": "checkout"}}, {Name: "other"}},
			Nodes:      []Node{{Name: "n1", Addrs: []netip.Addr{addr("192.0.2.1"), addr("2001:db8:2::1")}}},
			Services:   services,
		}
	}
	hooks := func(change func(*Service)) Service {
		s := Service{Namespace: "shop", Name: "hooks", Annotation: "payments", Ports: []ServicePort{{Protocol: TCP, Port: 443, Pods: at("10.244.1.2:8443", "10.244.1.1:8443", "[2001:db8:244::1]:8443")}}}
		if change != nil {
			change(&s)
		}
		return s
	}
	for _, c := range []struct {
		name     string
		services []Service
		want     string
		problems []string
	}{
		{name: "both families", services: []Service{hooks(nil)},
			want: "192.0.2.10:443 tcp from [198.51.100.0/24 203.0.113.0/24] to [10.244.1.1:8443 10.244.1.2:8443]\n[2001:db8:2::10]:443 tcp from [2001:db8:7::/48] to [[2001:db8:244::1]:8443]"},
		{name: "two routes of one VIP", services: []Service{hooks(func(s *Service) {
			s.Annotation = "payments,settlement"
			s.Ports[0].Pods = at("10.244.1.1:8443", "[2001:db8:244::1]:8443")
		})},
			want: "192.0.2.10:443 tcp from [192.88.99.0/24 by settlement 198.51.0.0/16 by settlement 203.0.113.0/24] to [10.244.1.1:8443]\n" +
				"[2001:db8:2::10]:443 tcp from [2001:db8:7::/48] to [[2001:db8:244::1]:8443]"},
		{name: "its own sources", services: []Service{hooks(func(s *Service) { s.Sources = ranges("198.51.100.128/25", "0.0.0.0/8") })},
			want: "192.0.2.10:443 tcp from [198.51.100.128/25] to [10.244.1.1:8443 10.244.1.2:8443]"},
		{name: "sources that the route does not admit", services: []Service{hooks(func(s *Service) { s.Sources = ranges("10.0.0.0/8") })},
			problems: []string{"Service shop/hooks: spec.ports[port=443]: no address is in both"}},
		{name: "a port without consent", services: []Service{hooks(func(s *Service) { s.Ports[0].Port = 8080 })},
			problems: []string{"EgressRoute payments has no callback on port 8080/tcp: add it to its spec.callbacks, or use a port that is there (443/tcp, 443-444/tcp, 53/udp)"}},
		{name: "another namespace", services: []Service{hooks(func(s *Service) { s.Namespace = "other" })},
			problems: []string{"Service other/hooks: metadata.annotations[sallyport.dev/egress-routes]: EgressRoute payments does not allow namespace other"}},
		{name: "no such route", services: []Service{hooks(func(s *Service) { s.Annotation = "paymnts" })}, problems: []string{"there is no EgressRoute paymnts"}},
		{name: "no route", services: []Service{hooks(func(s *Service) { s.Annotation = "" })},
			problems: []string{"Service shop/hooks: metadata.annotations[sallyport.dev/egress-routes]: it lists no EgressRoute"}},
		{name: "taken by an older one", services: []Service{
			hooks(func(s *Service) {
				s.Name, s.Created = "billing", time.Unix(2, 0)
				s.Sources = ranges("198.51.100.0/24")
			}),
			hooks(func(s *Service) { s.Created = time.Unix(1, 0); s.Sources = ranges("198.51.100.0/24") }),
		},
			want:     "192.0.2.10:443 tcp from [198.51.100.0/24] to [10.244.1.1:8443 10.244.1.2:8443]",
			problems: []string{"Service shop/billing: spec.ports[port=443]: port 443/tcp of 192.0.2.10 is in use by the older Service shop/hooks"}},
		{name: "node ports", services: []Service{hooks(func(s *Service) { s.NodePorts = true; s.Sources = ranges("198.51.100.0/24") })},
			want:     "192.0.2.10:443 tcp from [198.51.100.0/24] to [10.244.1.1:8443 10.244.1.2:8443]",
			problems: []string{"set allocateLoadBalancerNodePorts: false"}},
		{name: "of one family", services: []Service{hooks(func(s *Service) { s.Ports[0].Pods = at("10.244.1.2:8443") })},
			want:     "192.0.2.10:443 tcp from [198.51.100.0/24 203.0.113.0/24] to [10.244.1.2:8443]\n[2001:db8:2::10]:443 tcp from [2001:db8:7::/48] to []",
			problems: []string{"ready in the other address family only, so callbacks to [2001:db8:2::10]:443 get no answer: set ipFamilyPolicy: PreferDualStack"}},
		{name: "nobody ready, and one on its node's network", services: []Service{hooks(func(s *Service) { s.Ports[0].Pods = at("192.0.2.1:8443"); s.Sources = ranges("198.51.100.0/24") })},
			want: "192.0.2.10:443 tcp from [198.51.100.0/24] to []", problems: []string{"it has no ready pod (hostNetwork pods do not count), so callbacks to 192.0.2.10:443 get no answer"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			plan, found := Build(view(c.services...), nil)
			var got []string
			for _, p := range plan.Callbacks {
				var from []string
				for _, f := range p.From {
					text := f.String()
					if i := slices.IndexFunc(plan.Routes, func(r PlannedRoute) bool { return r.ID == p.RouteAllowing(f) }); i != 0 {
						text += " by " + plan.Routes[i].Name
					}
					from = append(from, text)
				}
				got = append(got, fmt.Sprintf("%s %s from %v to %v", netip.AddrPortFrom(p.VIP, p.Port), p.Protocol, from, p.Pods))
			}
			if text := strings.Join(got, "\n"); text != c.want {
				t.Errorf("callbacks\n%s\nwant\n%s", text, c.want)
			}
			wantProblems(t, found, c.problems...)
			if four, six := plan.Of(inet.IPv4).Callbacks, plan.Of(inet.IPv6).Callbacks; len(four)+len(six) != len(plan.Callbacks) || len(six) > 0 && !six[0].VIP.Is6() {
				t.Errorf("of %d callbacks %v are IPv4 and %v IPv6", len(plan.Callbacks), four, six)
			}
		})
	}
}

func TestOurPortsAreNoServices(t *testing.T) {
	plan := Plan{Callbacks: []PlannedCallback{
		{VIP: addr("192.0.2.10"), Protocol: TCP, Port: 4793, Service: "shop/hooks"}, {VIP: addr("192.0.2.10"), Protocol: UDP, Port: 4793, Service: "shop/hooks"},
		{VIP: addr("192.0.2.10"), Protocol: TCP, Port: 7966, Service: "shop/files"},
	}}
	wantProblems(t, plan.ReserveGatewayPorts(4793, 7966), "Service shop/hooks: spec.ports[port=4793]: UDP 4793 of 192.0.2.10 is the tunnel's port: choose another port",
		"Service shop/files: spec.ports[port=7966]: TCP 7966 of 192.0.2.10 is used by --names-port: choose another port")
	if len(plan.Callbacks) != 1 || plan.Callbacks[0].Protocol != TCP {
		t.Errorf("what is left is %v", plan.Callbacks)
	}
}

// The size of the look-up is the sum of a Service's ports and ranges, not their product. Lists that differ have a limit.
func TestPortsShareTheirListOfCallers(t *testing.T) {
	view := func(ports int, has func(callback, port int) bool) Snapshot {
		r, s := Route{Name: "payments", VIPs: []netip.Addr{addr("192.0.2.10")}}, Service{Namespace: "shop", Name: "hooks", Annotation: "payments"}
		for port := 1; port <= ports; port++ {
			s.Ports = append(s.Ports, ServicePort{Protocol: TCP, Port: uint16(2 * port)})
		}
		for i := range 16 {
			c := Callback{From: ranges(fmt.Sprintf("198.18.%d.0/24", i))}
			for port := 1; port <= ports; port++ {
				if has(i, port) {
					c.Ports = append(c.Ports, Port{TCP, uint16(2 * port), uint16(2 * port)})
				}
			}
			for j := range 64 {
				s.Sources = append(s.Sources, cidr(fmt.Sprintf("198.18.%d.%d/32", i, 2*j)))
			}
			r.Callbacks = append(r.Callbacks, c)
		}
		return Snapshot{Routes: []Route{r}, Namespaces: []Namespace{{Name: "shop"}}, Services: []Service{s}}
	}
	size := func(s Snapshot) (ports, ranges, closed int) {
		plan, found := Build(s, nil)
		for _, class := range CallerClassifier("callers", plan.Callbacks, func(PlannedCallback, netip.Prefix) uint32 { return 1 }).Classes {
			ranges += len(class)
		}
		return len(plan.Callbacks), ranges, strings.Count(fmt.Sprint(found), "so the port is closed")
	}
	if ports, ranges, closed := size(view(100, func(int, int) bool { return true })); ports != 100 || ranges != 1024 || closed != 0 {
		t.Errorf("with the same callers: %d ports have %d ranges, and %d are closed", ports, ranges, closed)
	}
	ports, ranges, closed := size(view(200, func(callback, port int) bool { return port>>callback&1 == 1 }))
	if ranges > MaxCallerRanges || ranges < MaxCallerRanges-1024 || closed == 0 || ports+closed != 200 {
		t.Errorf("with different callers: %d ports have %d ranges, and %d are closed", ports, ranges, closed)
	}
}

// An agent knows only its node's pods. It DNATs the calls of those that the list allows, by their own address or by
// their node's.
func TestHairpin(t *testing.T) {
	elsewhere := netip.MustParseAddrPort("10.244.2.7:8443")
	for from, want := range map[string]string{
		"198.51.100.0/24": "", "10.244.2.0/24": "", "10.244.1.1/32": "[10.244.1.1/32]", "192.0.2.1/32": "[10.244.1.0/24]", "0.0.0.0/0": "[10.244.1.0/24]",
	} {
		s := Snapshot{
			OneNode:    true,
			Routes:     []Route{{Name: "payments", VIPs: []netip.Addr{addr("192.0.2.10")}, Callbacks: []Callback{{From: ranges(from), Ports: []Port{{TCP, 443, 443}}}}}},
			Pods:       []Pod{{Namespace: "shop", Name: "web-0", Node: "n1", Addrs: []netip.Addr{addr("10.244.1.1")}}},
			Namespaces: []Namespace{{Name: "shop"}},
			Nodes:      []Node{{Name: "n1", Addrs: []netip.Addr{addr("192.0.2.1")}, PodCIDRs: ranges("10.244.1.0/24")}, {Name: "n2", PodCIDRs: ranges("10.244.2.0/24")}},
			Services: []Service{{Namespace: "shop", Name: "hooks", Annotation: "payments", NodePorts: true, Ports: []ServicePort{
				{Protocol: TCP, Port: 443, Pods: []netip.AddrPort{elsewhere, netip.MustParseAddrPort("203.0.113.9:22"), netip.MustParseAddrPort("192.0.2.1:22"), netip.MustParseAddrPort("127.0.0.1:22")}},
			}}},
		}
		plan, found := Build(s, nil)
		wantProblems(t, found)
		unknownPodRanges := NewUnknownPodRanges(s, "n1", inet.IPv4, s.Pods, nil)
		got := ""
		for _, c := range plan.Hairpin(s, "n1", unknownPodRanges).Callbacks {
			if got = fmt.Sprint(c.From); !slices.Equal(c.Pods, []netip.AddrPort{elsewhere}) {
				t.Errorf("the endpoints are %v", c.Pods)
			}
		}
		if may := MayHairpin(s.Routes, s.Nodes[0], s.Pods); got != want || may != (want != "") {
			t.Errorf("from %s: %q may call, want %q; the agent reads Services: %t", from, got, want, may)
		}
	}
}
