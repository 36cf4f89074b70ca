package cluster

import (
	"net/netip"
	"strings"
	"testing"
)

func TestARouteThatTakesAnAPIServerOutsideOfTheNodesIsNamed(t *testing.T) {
	outside, onNode := netip.MustParseAddrPort("10.9.0.5:6443"), netip.MustParseAddrPort("10.0.0.1:6443")
	everything, company := netip.MustParsePrefix("0.0.0.0/0"), netip.MustParsePrefix("10.0.0.0/8")
	alone := netip.MustParsePrefix("10.9.0.5/32")
	for _, c := range []struct {
		name         string
		servers      []netip.AddrPort
		destinations []Destination
		field        string // "": nothing is wrong
	}{
		{"everything", []netip.AddrPort{outside, onNode}, []Destination{{CIDR: everything}}, "spec.destinations[0].cidr"},
		{"a company's range", []netip.AddrPort{outside}, []Destination{{CIDR: netip.MustParsePrefix("203.0.113.0/24")}, {CIDR: company}}, "spec.destinations[1].cidr"},
		{"on a Node", []netip.AddrPort{onNode}, []Destination{{CIDR: everything}}, ""},
		{"in except", []netip.AddrPort{outside}, []Destination{{CIDR: company, Except: []netip.Prefix{netip.MustParsePrefix("10.9.0.0/24")}}}, ""},
		{"another port", []netip.AddrPort{outside}, []Destination{{CIDR: company, Ports: []Port{{TCP, 443, 443}}}}, ""},
		{"its port", []netip.AddrPort{outside}, []Destination{{CIDR: company, Ports: []Port{{TCP, 443, 8443}}}}, "spec.destinations[0].cidr"},
		{"meant", []netip.AddrPort{outside}, []Destination{{CIDR: everything}, {CIDR: alone}}, ""},
		{"elsewhere", []netip.AddrPort{outside}, []Destination{{CIDR: netip.MustParsePrefix("203.0.113.0/24")}}, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			_, found := Build(Snapshot{
				Routes:     []Route{{Name: "payments", VIPs: []netip.Addr{netip.MustParseAddr("192.0.2.10")}, Destinations: c.destinations}},
				Nodes:      []Node{{Name: "n1", Addrs: []netip.Addr{onNode.Addr()}}},
				APIServers: c.servers,
			}, nil)
			switch {
			case c.field == "" && len(found) == 0:
			case c.field == "" || len(found) != 1 || found[0].Object != routeObject("payments") || found[0].Field != c.field || !strings.Contains(found[0].Message, "add 10.9.0.5/32 to except"):
				t.Errorf("%v, want one of %q", found, c.field)
			}
		})
	}
}
