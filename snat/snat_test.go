package snat

import (
	"flag"
	"net/netip"
	"os"
	"slices"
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

// calledBack is the plan with callbacks to two VIPs, of which one Service has no ready pod.
func calledBack() cluster.Plan {
	p, addr := plan(), netip.MustParseAddr
	from := []netip.Prefix{netip.MustParsePrefix("198.51.100.0/24"), netip.MustParsePrefix("203.0.113.5/32")}
	pods := []netip.AddrPort{netip.MustParseAddrPort("10.244.1.10:8443"), netip.MustParseAddrPort("10.244.2.10:8443")}
	p.Callbacks = []cluster.PlannedCallback{
		{VIP: addr("192.0.2.10"), Protocol: cluster.TCP, Port: 443, Route: 7, From: from, Pods: pods},
		{VIP: addr("192.0.2.10"), Protocol: cluster.UDP, Port: 5060, Route: 7, From: from[:1]},
		{VIP: addr("192.0.2.11"), Protocol: cluster.TCP, Port: 443, Route: 9, From: from[1:], Pods: pods[:1]},
	}
	return p
}

// six is a plan's IPv6 part.
func six() cluster.Plan {
	addr := netip.MustParseAddr
	return cluster.Plan{
		Routes: []cluster.PlannedRoute{{Name: "payments", ID: 7, VIPs: []netip.Addr{addr("2001:db8:2::10")}, Destinations: []cluster.Destination{{CIDR: netip.MustParsePrefix("2001:db8:5::/48")}}}},
		Pods:   []cluster.PlannedPod{{Addr: addr("2001:db8:244::10"), Routes: []int{0}}},
		Peers:  []netip.Addr{addr("2001:db8:2::1")},
		VIPs:   []netip.Addr{addr("2001:db8:2::10")},
	}
}

func TestTable(t *testing.T) {
	c6 := netip.MustParseAddr("2001:db8:2::10")
	a, b := netip.MustParseAddr("192.0.2.10"), netip.MustParseAddr("192.0.2.11")
	both := []tunnel.Remote{{VIP: a, Inside: a}, {VIP: b, Inside: netip.MustParseAddr("10.0.0.10")}}
	for _, c := range []struct {
		file      string
		plan      cluster.Plan
		ends      []tunnel.Remote
		nodePorts nf.Ports
	}{
		{"testdata/nothing.txt", cluster.Plan{}, nil, nf.Ports{}},
		{"testdata/two-vips.txt", plan(), both, nf.Ports{First: 30000, Last: 32767}},
		{"testdata/a-vip-of-another-group.txt", plan(), both[:1], nf.Ports{}},
		{"testdata/callbacks.txt", calledBack(), both, nf.Ports{}},
		{"testdata/ipv6.txt", six(), []tunnel.Remote{{VIP: c6, Inside: c6}}, nf.Ports{First: 30000, Last: 32767}},
	} {
		policyRoutes, err := tunnel.DefaultConfig().PolicyRoutes(c.ends)
		if err != nil {
			t.Fatal(err)
		}
		family := inet.IPv4
		if slices.Equal(c.plan.VIPs, six().VIPs) {
			family = inet.IPv6
		}
		table := Table(Config{Tunnel: tunnel.DefaultConfig(), Zone: 7, NodePorts: c.nodePorts}, family, c.plan, policyRoutes)
		if err := table.Validate(); err != nil {
			t.Errorf("%s: %v", c.file, err)
		}
		golden(t, c.file, model.Listing(table))
	}
}

func TestNoUDPFlowGetsTheTunnelsPort(t *testing.T) {
	vip := netip.MustParseAddr("192.0.2.10")
	crowded := []Crowded{{VIP: vip, To: Destination{Addr: vip.Next(), Port: 53, Protocol: 17}, Percent: 50}}
	for _, callbacks := range [][]cluster.PlannedCallback{nil, {{VIP: vip, Protocol: cluster.UDP, Port: 5060}}} {
		for _, nodePorts := range []nf.Ports{{}, {First: 30000, Last: 32767}} {
			for _, port := range []uint16{500, 1024, 4793, 29999, 31000, 51820, 65535} {
				cfg := Config{Tunnel: tunnel.Config{Port: port}, NodePorts: nodePorts, Crowded: crowded}
				reserve, _ := reservePorts(cfg, vip, callbacks)
				for _, r := range sourceRules(cfg, cluster.Plan{Callbacks: callbacks}, tunnel.PolicyRoute{Remote: tunnel.Remote{VIP: vip}}, reserve) {
					if len(r.Match.Protocol) > 0 && r.Match.Protocol[0] != "udp" {
						continue
					}
					if to := r.Action.(nf.SNAT).Ports; to.First == 0 || (to.First <= port && port <= to.Last) {
						t.Errorf("with the NodePorts %s and the tunnel's port %d, UDP gets the ports %s", nodePorts, port, to)
					}
					if r.Match.SrcPorts == (nf.Ports{}) && r.Match.SrcPortIn == nil {
						break // the rule matches all remaining flows
					}
				}
			}
		}
	}
}

// TestTranslateUsesNoNodePort checks every source port against NodePort ranges at
// either end of the ports.
func TestTranslateUsesNoNodePort(t *testing.T) {
	for _, barred := range []nf.Ports{{First: 30000, Last: 32767}, {First: 1, Last: 2000}, {First: 1024, Last: 5000}, {First: 60000, Last: 65535}} {
		rules := snatRules(Config{NodePorts: barred}, netip.MustParseAddr("192.0.2.10"))
		for port := range 65536 {
			at := slices.IndexFunc(rules, func(r nf.Rule) bool {
				ports := r.Match.SrcPorts
				return ports == nf.Ports{} || int(ports.First) <= port && port <= int(ports.Last)
			})
			to := rules[at].Action.(nf.SNAT).Ports
			if to.First > to.Last || to.First <= barred.Last && barred.First <= to.Last {
				t.Fatalf("port %d is translated to %s with NodePorts %s", port, to, barred)
			}
			free := port >= 1 && (port < int(barred.First) || port > int(barred.Last))
			if stays := barred.First > 1023; port < 1024 && stays != (to.Last < 1024) {
				t.Fatalf("port %d is translated to %s with NodePorts %s", port, to, barred)
			}
			if kept := int(to.First) <= port && port <= int(to.Last); free != kept {
				t.Fatalf("free port %d is kept: %t, translated to %s with NodePorts %s", port, kept, to, barred)
			}
		}
	}
}

// The kernel empties all NFQUEUEs when a rule that sets a conntrack zone is replaced.
func TestNoPlanChangesAChainThatSetsTheZone(t *testing.T) {
	cfg := Config{Tunnel: tunnel.DefaultConfig(), Zone: 7, NamesPort: 7966, HealthPort: 7967}
	vip := netip.MustParseAddr("192.0.2.10")
	policyRoutes, err := cfg.Tunnel.PolicyRoutes([]tunnel.Remote{{VIP: vip, Inside: vip}})
	if err != nil {
		t.Fatal(err)
	}
	settingTheZone := func(plan cluster.Plan) []nf.Chain {
		return slices.DeleteFunc(Table(cfg, inet.IPv4, plan, policyRoutes).Chains, func(c nf.Chain) bool {
			return !slices.ContainsFunc(c.Rules, func(r nf.Rule) bool { _, is := r.Action.(nf.Zone); return is })
		})
	}
	if diff := cmp.Diff(model.Listing(nf.Table{Chains: settingTheZone(cluster.Plan{})}), model.Listing(nf.Table{Chains: settingTheZone(calledBack())})); diff != "" {
		t.Errorf("a plan with routes and callbacks changes these chains:\n%s", diff)
	}
}
