package cluster

import (
	"fmt"
	"net/netip"
	"testing"

	"github.com/sallyport/sallyport/internal/inet"
)

func TestHostTakes(t *testing.T) {
	for _, c := range []struct {
		host, name string
		takes      bool
	}{
		{"api.partner.example", "api.partner.example", true}, {"api.partner.example", "www.api.partner.example", false}, {"", "api.partner.example", false},
		{"*.pay.example", "eu1.pay.example", true}, {"*.pay.example", "pay.example", false}, {"*.pay.example", ".pay.example", false},
		{"*.pay.example", "a.eu1.pay.example", false}, {"*.pay.example", "eu1.pay.example.org", false}, {"*.pay.example", "repay.example", false},
		{"**.pay.example", "eu1.pay.example", true}, {"**.pay.example", "a.b.eu1.pay.example", true},
		{"**.pay.example", "pay.example", false}, {"**.pay.example", "a.repay.example", false},
	} {
		if HostMatches(c.host, c.name) != c.takes {
			t.Errorf("%s takes %s: %t", c.host, c.name, !c.takes)
		}
	}
}

func TestHostsAreTakenByTheirAddresses(t *testing.T) {
	addr := netip.MustParseAddr
	vip := addr("192.0.2.10")
	s := Snapshot{
		Nodes: []Node{{Name: "n1", Addrs: []netip.Addr{addr("192.0.2.1")}, PodCIDRs: []netip.Prefix{netip.MustParsePrefix("10.244.1.0/24")}}},
		Routes: []Route{{Name: "payments", VIPs: []netip.Addr{vip}, Destinations: []Destination{
			{Host: "*.pay.example"}, {CIDR: netip.MustParsePrefix("198.51.100.0/24")}, {Host: "api.partner.example", Ports: []Port{{TCP, 443, 443}}},
		}}},
		Names: Names{
			vip:                {"api.partner.example": {addr("10.244.1.7"), addr("203.0.113.5")}, "eu1.pay.example": {addr("203.0.113.6")}, "eu2.pay.example": {addr("203.0.113.7"), addr("203.0.113.6")}},
			addr("192.0.2.11"): {"api.partner.example": {addr("203.0.113.99")}},
		},
	}
	plan, problems := Build(s, nil)
	var texts []string
	for _, d := range plan.Routes[0].Destinations {
		texts = append(texts, d.text())
	}
	if got, want := fmt.Sprint(texts), "[203.0.113.6 (*.pay.example) 203.0.113.7 (*.pay.example) 198.51.100.0/24 203.0.113.5 (api.partner.example) 203.0.113.99 (api.partner.example)]"; got != want {
		t.Errorf("%s, want %s", got, want)
	}
	if got, want := fmt.Sprint(plan.Routes[0].Hosts), "[*.pay.example api.partner.example]"; got != want {
		t.Errorf("hosts %s, want %s", got, want)
	}
	wantProblems(t, problems,
		"EgressRoute payments: spec.destinations[2].host: 10.244.1.7 (api.partner.example) is in the pod CIDR of Node n1 (10.244.1.0/24), which is excluded from all routes: remove it")
	if !plan.UsesFamily(inet.IPv6) {
		t.Error("pods ask for hosts by IPv6, too")
	}
	if s.Routes[0].Destinations[0].CIDR.IsValid() {
		t.Error("the view was changed")
	}
}

func TestTheClustersDNSPodsAreNotInspected(t *testing.T) {
	addr := func(n byte) netip.Addr { return netip.AddrFrom4([4]byte{10, 244, 1, n}) }
	plan := Plan{Routes: []PlannedRoute{{Hosts: []string{"api.partner.example"}}, {}}}
	var pods []Pod
	for i, labels := range []map[string]string{nil, {"k8s-app": "kube-dns"}, {"dns.operator.openshift.io/daemonset-dns": "default"}, nil, nil} {
		pods = append(pods, Pod{Labels: labels, Addrs: []netip.Addr{addr(byte(i))}})
		plan.Pods = append(plan.Pods, PlannedPod{Addr: addr(byte(i)), Routes: []int{i / 4}})
	}
	if got := fmt.Sprint(DNSInspectedPods(plan, pods, []netip.AddrPort{netip.AddrPortFrom(addr(3), 53)})); got != "[10.244.1.0]" {
		t.Error(got)
	}
}
