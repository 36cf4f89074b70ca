package steer

import (
	"bytes"
	"flag"
	"fmt"
	"net/netip"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/internal/inet"
	nf "github.com/sallyport/sallyport/internal/netfilter"
	"github.com/sallyport/sallyport/internal/netfilter/model"
)

var update = flag.Bool("update", false, "rewrite testdata")

func golden(t *testing.T, file, got string) {
	t.Helper()
	if *update {
		if err := os.WriteFile(file, []byte(got), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(string(want), got); diff != "" {
		t.Errorf("%s (-want +got; go test -update rewrites it):\n%s", file, diff)
	}
}

func plan() cluster.Plan {
	addr, cidr := netip.MustParseAddr, netip.MustParsePrefix
	tcp := []cluster.Port{{Protocol: cluster.TCP, First: 443, Last: 444}}
	return cluster.Plan{
		Routes: []cluster.PlannedRoute{
			{Name: "payments", ID: 7, VIPs: []netip.Addr{addr("192.0.2.10")}, Destinations: []cluster.Destination{
				{CIDR: cidr("203.0.113.0/24"), Except: []netip.Prefix{cidr("203.0.113.9/32")}, Ports: tcp}}},
			{Name: "kyc", ID: 9, VIPs: []netip.Addr{addr("192.0.2.11")}, Destinations: []cluster.Destination{{CIDR: cidr("198.51.100.0/24")}}},
		},
		Pods: []cluster.PlannedPod{
			{Addr: addr("10.244.1.10"), Routes: []int{0}}, {Addr: addr("10.244.1.11"), Routes: []int{0, 1}}, {Addr: addr("10.244.2.10"), Routes: []int{0}},
		},
		Peers: []netip.Addr{addr("192.0.2.1"), addr("192.0.2.2")},
		VIPs:  []netip.Addr{addr("192.0.2.10"), addr("192.0.2.11")},
	}
}

// six is a plan's IPv6 part, in which the second route has no VIP.
func six() cluster.Plan {
	addr, cidr := netip.MustParseAddr, netip.MustParsePrefix
	return cluster.Plan{
		Routes: []cluster.PlannedRoute{
			{Name: "payments", ID: 7, VIPs: []netip.Addr{addr("2001:db8:2::10")}, Destinations: []cluster.Destination{{CIDR: cidr("2001:db8:5::/48")}}},
			{Name: "kyc", ID: 9, Destinations: []cluster.Destination{{CIDR: cidr("2001:db8:6::/48")}}},
		},
		Pods:  []cluster.PlannedPod{{Addr: addr("2001:db8:244::10"), Routes: []int{0, 1}}},
		Peers: []netip.Addr{addr("2001:db8:2::1"), addr("2001:db8:2::2")},
		VIPs:  []netip.Addr{addr("2001:db8:2::10")},
	}
}

func node() cluster.UnknownPodRanges {
	return cluster.UnknownPodRanges{
		CountedNamespaces: []cluster.NamespaceAddrs{
			{Namespace: "audit", Addrs: []netip.Addr{netip.MustParseAddr("10.244.1.12")}},
			{Namespace: "shop", Addrs: []netip.Addr{netip.MustParseAddr("10.244.1.10"), netip.MustParseAddr("10.244.1.11")}},
		},
		Ranges: []netip.Prefix{netip.MustParsePrefix("10.244.1.0/24"), netip.MustParsePrefix("10.245.0.0/16")},
		Known:  []netip.Addr{netip.MustParseAddr("10.244.1.10"), netip.MustParseAddr("10.244.1.11"), netip.MustParseAddr("10.244.1.12")},
	}
}

// nodeWith returns a node with the plan's holds.
func nodeWith(p cluster.Plan, pods cluster.UnknownPodRanges, vips []tunnel.PolicyRoute) Node {
	return Node{Tunnel: tunnel.DefaultConfig(), Plan: p, Pods: pods, VIPs: vips, Holds: cluster.NodeView{Plan: p, PodRanges: pods}.Holds()}
}

// lenient is the plan with its first routes failing open, and one exclusive.
func lenient(open, exclusive int) cluster.Plan {
	p := plan()
	for i := range p.Routes {
		p.Routes[i].FailOpen, p.Routes[i].Exclusive = i < open, i == exclusive
	}
	return p
}

// The DNS responses for pods with hosts are marked for the queue, and dropped without an agent if they are about a host.
func TestResponses(t *testing.T) {
	p := plan()
	p.Routes[0].Hosts, p.Routes[1].Hosts = []string{"api.partner.example"}, []string{"api.partner.example", "files.partner.example"}
	table := nf.Table{Name: TableName, Sets: []nf.Set{{Name: KnownPodSet}}}
	responses := Responses{Tunnel: tunnel.DefaultConfig(), Pods: []netip.Addr{p.Pods[0].Addr}, Aliases: []string{"bank.shop.svc.cluster.local"}}
	responses.Uplinks = []string{"eth0", "vxlan.calico"}
	responses.AddTo(&table, p, node())
	if err := table.Validate(); err != nil {
		t.Error(err)
	}
	golden(t, "testdata/responses.txt", model.Listing(table))
	none := nf.Table{Name: TableName}
	if responses.AddTo(&none, plan(), node()); len(none.Chains) > 0 {
		t.Errorf("without a host there are %d chains", len(none.Chains))
	}
}

func TestWithoutAnAgentEveryNameOfAWildcardIsDropped(t *testing.T) {
	long := strings.Repeat("x", 63)
	for host, all := range map[string]map[string]bool{
		"*.pay.example":  {"a.pay.example": true, long + ".pay.example": true, "a.pay.example.shop.svc.cluster.local": true, "pay.example": false, "a.repay.example": false},
		"**.pay.example": {"a.pay.example": true, "a.b.c.pay.example": true, strings.Repeat(long+".", 3) + long[:49] + ".pay.example": true, "pay.example": false},
	} {
		for name, want := range all {
			datagram := append(make([]byte, questionAt), nf.QueryName{Name: name}.Wire()...)
			if got := slices.ContainsFunc(dropResponses([]string{host}), func(r nf.Rule) bool {
				return r.Match.DNSQuery.At < len(datagram) && bytes.HasPrefix(datagram[r.Match.DNSQuery.At:], r.Match.DNSQuery.Wire())
			}); got != want {
				t.Errorf("%s: %s is dropped: %t", host, name, got)
			}
		}
	}
}

func TestTable(t *testing.T) {
	a, b, c6 := netip.MustParseAddr("192.0.2.10"), netip.MustParseAddr("192.0.2.11"), netip.MustParseAddr("2001:db8:2::10")
	for _, c := range []struct {
		file             string
		plan             cluster.Plan
		unknownPodRanges cluster.UnknownPodRanges
		ends             []tunnel.Remote
		gone             int // of the ends
	}{
		{"testdata/nothing.txt", cluster.Plan{}, node(), nil, 0},
		{"testdata/two-vips.txt", plan(), node(), []tunnel.Remote{{VIP: a, Inside: a}, {VIP: b, Inside: netip.MustParseAddr("10.0.0.10")}}, 0},
		{"testdata/a-vip-without-an-end.txt", plan(), cluster.UnknownPodRanges{}, []tunnel.Remote{{VIP: a, Inside: a}}, 0},
		{"testdata/a-vip-that-is-gone.txt", cluster.Plan{}, cluster.UnknownPodRanges{}, []tunnel.Remote{{VIP: a, Inside: a}, {VIP: b, Inside: b}}, 1},
		{"testdata/exclusive.txt", lenient(0, 1), node(), []tunnel.Remote{{VIP: a, Inside: a}, {VIP: b, Inside: b}}, 0},
		{"testdata/ipv6.txt", six(), cluster.UnknownPodRanges{}, []tunnel.Remote{{VIP: c6, Inside: c6}}, 0},
		{"testdata/all-fail-open.txt", lenient(2, -1), node(), []tunnel.Remote{{VIP: a, Inside: a}, {VIP: b, Inside: b}}, 0},
	} {
		policyRoutes, err := tunnel.DefaultConfig().PolicyRoutes(c.ends)
		if err != nil {
			t.Fatal(err)
		}
		for i := range c.gone {
			policyRoutes[i].Gone = true
		}
		n := nodeWith(c.plan, c.unknownPodRanges, policyRoutes)
		n.Family = inet.IPv4
		if slices.Equal(c.plan.VIPs, six().VIPs) {
			n.Family = inet.IPv6
		}
		n.Marked = Marked{Callees: n.Pods.Known, CalleeRanges: n.Pods.Ranges}
		table := n.Table()
		if err := table.Validate(); err != nil {
			t.Errorf("%s: %v", c.file, err)
		}
		golden(t, c.file, model.Listing(table))
		guard := n.Guard()
		if err := guard.Validate(); err != nil {
			t.Errorf("the guard of %s: %v", c.file, err)
		}
		if c.file == "testdata/exclusive.txt" {
			golden(t, "testdata/guard.txt", model.Listing(guard))
		}
	}
}

// The node whose address a route misuses may hold another VIP, and sends that VIP's replies from this address.
func TestANodesTunnelPacketsAreNoCallsOfAVIP(t *testing.T) {
	p := plan()
	policyRoutes, err := tunnel.DefaultConfig().PolicyRoutes([]tunnel.Remote{{VIP: p.VIPs[0], Inside: p.Peers[0]}})
	if err != nil {
		t.Fatal(err)
	}
	for _, ofNode := range []bool{false, true} {
		policyRoutes[0].InsideIsNodeAddr = ofNode
		table := nodeWith(p, node(), policyRoutes).Table()
		if err := table.Validate(); err != nil {
			t.Error(err)
		}
		isCaller := strings.Count(model.Listing(table), "at-port-from-") > 1
		if isPeer := slices.Contains(table.Sets[0].Addrs, p.Peers[0]); isPeer != ofNode || isCaller == ofNode {
			t.Errorf("with OfNode %t, the address is a peer: %t, and a caller: %t", ofNode, isPeer, isCaller)
		}
	}
}

func TestTooManyWildcardsTakeOneRule(t *testing.T) {
	var hosts []string
	for i := range 128 {
		hosts = append(hosts, fmt.Sprintf("**.p%d.example", i))
	}
	if rules := dropResponses(hosts); len(rules) != 1 || !reflect.ValueOf(rules[0].Match).IsZero() || rules[0].Action != (nf.Drop{}) {
		t.Errorf("%d rules, want one that drops all uninspected responses", len(rules))
	}
}
