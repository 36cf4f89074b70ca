package cluster

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"
)

func TestWhoAnswersACallAndWhyOthersDoNot(t *testing.T) {
	service := func(name, route string, port uint16, age int64) Service {
		return Service{Namespace: "shop", Name: name, Annotation: route, Created: time.Unix(age, 0), Ports: []ServicePort{{Protocol: TCP, Port: port}}}
	}
	hooks := service("hooks", "payments", 443, 1)
	hooks.Ports[0].Pods = []netip.AddrPort{netip.MustParseAddrPort("10.244.1.1:8443")}
	view := Snapshot{
		Routes: []Route{
			{Name: "payments", VIPs: []netip.Addr{addr("192.0.2.10")}, Callbacks: []Callback{{
				From: []netip.Prefix{cidr("198.51.100.0/24"), cidr("2001:db8:7::/48")}, Ports: []Port{{TCP, 443, 443}},
			}}},
			{Name: "kyc", VIPs: []netip.Addr{addr("192.0.2.11")}},
		},
		Pods:     []Pod{{Namespace: "shop", Name: "web", Node: "n1", Addrs: []netip.Addr{addr("10.244.1.1")}}},
		Nodes:    []Node{{Name: "n1", Addrs: []netip.Addr{addr("192.0.2.1")}}},
		Services: []Service{hooks, service("billing", "kyc, payments", 443, 2), service("admin", "payments", 8080, 3), service("kyc", "kyc", 443, 4)},
	}
	for to, want := range map[string]string{
		"192.0.2.10:443":  "[payments] [198.51.100.0/24] shop/hooks [198.51.100.0/24] [10.244.1.1:8443] | shop/billing",
		"192.0.2.10:8080": "[payments] []  [] [] | shop/admin",
		"192.0.2.11:443":  "[kyc] []  [] [] | shop/billing shop/kyc",
		"192.0.2.12:443":  "[] []  [] [] |",
	} {
		at := netip.MustParseAddrPort(to)
		c := ExplainCallback(view, Packet{Dst: at.Addr(), Protocol: TCP, Port: at.Port()})
		got := fmt.Sprint(c.Routes, c.From, " ", c.Service, " ", c.Admitted, c.Pods)
		said, refused, _ := strings.Cut(want, " |")
		if got != said {
			t.Errorf("%s: got %s, want %s", to, got, said)
		}
		for _, name := range strings.Fields(refused) {
			if !strings.Contains(strings.Join(c.RefusedServices, "\n"), "Service "+name+": ") {
				t.Errorf("%s: nothing says why %s does not answer: %q", to, name, c.RefusedServices)
			}
		}
		if refused == "" && len(c.RefusedServices) > 0 {
			t.Errorf("%s: %q", to, c.RefusedServices)
		}
	}
}
