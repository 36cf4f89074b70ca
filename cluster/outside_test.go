package cluster

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
)

func TestWrongOutsideGatewaysAreRejected(t *testing.T) {
	for list, want := range map[string]string{
		"gw1=192.0.2.1,gw2=192.0.2.2":     "<nil>",
		"gw1=2001:db8::1,gw1=192.0.2.1":   "<nil>",
		"voter=192.0.2.3":                 "<nil>",
		"192.0.2.1":                       "give NAME=ADDR",
		"gw1=gw1.example":                 "give NAME=ADDR",
		"gw1=192.0.2.1/24":                "give NAME=ADDR",
		"=192.0.2.1":                      "give a name",
		"a/b=192.0.2.1":                   "give a name",
		"gw2=127.0.0.1":                   "give a unicast address",
		"gw2=::ffff:192.0.2.2":            "give a unicast address",
		"gw1=192.0.2.1,gw2=192.0.2.1":     "listed twice",
		"gw1=192.0.2.91":                  "has gw1=192.0.2.91, but this gateway has --node-name gw1 and --node-ip 192.0.2.1",
		"gwl=192.0.2.1":                   "has gwl=192.0.2.1, but this gateway has --node-name gw1",
		"gw2=192.0.2.10":                  "also in --vip",
		strings.Repeat("a,", mostOutside): "give at most 64",
	} {
		hosts, err := ParseOutside(strings.Split(list, ","))
		if err == nil {
			err = hosts.CheckGateway("gw1", netip.MustParseAddr("192.0.2.1"), []netip.Addr{netip.MustParseAddr("192.0.2.10")})
		}
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %s", list, err, want)
		}
	}
}

func TestOutsideGatewaysArePeersUnlessTheyClashWithANode(t *testing.T) {
	n1 := Node{Name: "n1", Addrs: []netip.Addr{netip.MustParseAddr("10.0.0.1")}, PodCIDRs: []netip.Prefix{netip.MustParsePrefix("10.244.1.0/24")}}
	hosts, err := ParseOutside([]string{"gw1=192.0.2.1", "n1=192.0.2.2", "gw3=10.0.0.1", "gw4=10.244.1.9", "gw1=2001:db8::1"})
	if err != nil {
		t.Fatal(err)
	}
	nodes, clashes := hosts.Join([]Node{n1})
	plan, problems := Build(Snapshot{Nodes: nodes}, nil)
	if got := fmt.Sprint(plan.Peers); got != "[10.0.0.1 192.0.2.1 2001:db8::1]" || len(problems) > 0 {
		t.Errorf("the peers are %s, with the problems %v", got, problems)
	}
	for _, want := range []string{"n1: --outside-gateways: a Node has the same name", "10.0.0.1 belongs to Node n1", "10.244.1.9 belongs to Node n1"} {
		if !strings.Contains(fmt.Sprint(clashes), want) {
			t.Errorf("%v lacks %q", clashes, want)
		}
	}
	if nodes, _ := hosts.Join(nil); len(nodes) > 0 {
		t.Errorf("an empty view has the nodes %v", nodes)
	}
}
