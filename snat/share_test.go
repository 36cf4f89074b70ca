package snat

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/internal/inet"
	nf "github.com/sallyport/sallyport/internal/netfilter"
	"github.com/sallyport/sallyport/internal/netfilter/model"
)

var (
	sharedVIP = netip.MustParseAddr("192.0.2.10")
	sharedAPI = Destination{Addr: netip.MustParseAddr("203.0.113.5"), Port: 443, Protocol: 6}
)

// tenantsPlan has the pods a and b of batch on route 1, and the pod c of shop on route 2.
func tenantsPlan() (plan cluster.Plan) {
	for i, name := range []string{"batch", "shop"} {
		plan.Routes = append(plan.Routes, cluster.PlannedRoute{
			Name: name, ID: uint16(i + 1), Pods: 1, VIPs: []netip.Addr{sharedVIP}, Destinations: []cluster.Destination{{CIDR: netip.MustParsePrefix("0.0.0.0/0")}},
		})
	}
	for i, name := range []string{"a", "b", "c"} {
		plan.Pods = append(plan.Pods, cluster.PlannedPod{Addr: flowOf(i).Pod, Namespace: plan.Routes[i/2].Name, Name: name, Routes: []int{i / 2}})
	}
	return plan
}

func flowOf(pod int) Connection {
	return Connection{Pod: netip.AddrFrom4([4]byte{10, 244, 0, byte(pod)}), VIP: sharedVIP, To: sharedAPI, Route: uint16(pod/2 + 1)}
}

func TestShares(t *testing.T) {
	a, b, c := flowOf(0), flowOf(1), flowOf(2)
	closed, udp := a, a
	closed.Closed = true
	udp.To.Protocol = 17
	for _, test := range []struct {
		name  string
		usage Usage
		table Conntrack
		edit  func(*cluster.Plan)
		want  string // the top pod, the size of the resource, and the connections per second
	}{
		{name: "light use", usage: Usage{a: 15000}},
		{name: "paced before it is crowded", usage: Usage{a: 16000}, want: "a 61744 8192"},
		{name: "just below 80%", usage: Usage{a: 20000, b: 29395}, want: "b 61744 2048"},
		{name: "at 80%", usage: Usage{a: 20000, b: 29396, c: 50}, want: "b 61744 0"},
		{name: "two greedy namespaces", usage: Usage{a: 27500, c: 27500}, want: "a 61744 0, c 61744 0"},
		{name: "a small user of full ports", usage: Usage{a: 61700, c: 44}, want: "a 61744 0"},
		{name: "closed, on an old kernel", usage: Usage{closed: 55000}, want: "a 61744 0"},
		{name: "closed, on a new kernel", usage: Usage{closed: 55000}, table: Conntrack{ReusesPorts: true}},
		{name: "the table", usage: Usage{closed: 4000, c: 10}, table: Conntrack{Count: 5000, Max: 6000, ReusesPorts: true}, want: "a 6000 0"},
		{name: "a table that the host has filled", usage: Usage{a: 50}, table: Conntrack{Count: 6000, Max: 6000}},
		{name: "alone in the host's table", usage: Usage{a: 61000}, table: Conntrack{Count: 61000, Max: 62000}, want: "a 62000 0", edit: func(p *cluster.Plan) { p.Pods = p.Pods[:2] }},
		{name: "alone", usage: Usage{a: 61000}, table: Conntrack{Count: 61000, Max: 262144}, edit: func(p *cluster.Plan) { p.Pods = p.Pods[:2] }},
		{name: "alone on its VIP", usage: Usage{a: 61000}, edit: func(p *cluster.Plan) { p.Routes[1].VIPs[0] = sharedVIP.Next() }},
		{name: "alone at its partner", usage: Usage{a: 61000}, edit: func(p *cluster.Plan) { p.Routes[1].Destinations[0].CIDR = netip.MustParsePrefix("198.51.100.0/24") }},
		{name: "the other route excepts the partner", usage: Usage{a: 61000}, edit: func(p *cluster.Plan) {
			p.Routes[1].Destinations[0].Except = []netip.Prefix{netip.PrefixFrom(sharedAPI.Addr, 32)}
		}},
		{name: "the other route has other ports", usage: Usage{a: 61000}, edit: func(p *cluster.Plan) {
			p.Routes[1].Destinations[0].Ports = []cluster.Port{{Protocol: cluster.TCP, First: 80, Last: 442}, {Protocol: cluster.UDP, First: 443, Last: 443}}
		}},
		{name: "the other route has the port", usage: Usage{a: 61000}, want: "a 61744 0", edit: func(p *cluster.Plan) {
			p.Routes[1].Destinations[0].Ports = []cluster.Port{{Protocol: cluster.TCP, First: 443, Last: 443}}
		}},
		{name: "UDP has no ports below the tunnel's", usage: Usage{udp: 47000}, want: "a 57974 0"},
		{name: "UDP beside callbacks has one range", usage: Usage{udp: 27000}, want: "a 32768 0", edit: func(p *cluster.Plan) {
			p.Callbacks = []cluster.PlannedCallback{{VIP: sharedVIP, Protocol: cluster.UDP}}
		}},
	} {
		plan := tenantsPlan()
		if test.edit != nil {
			test.edit(&plan)
		}
		all, _ := test.usage.Shares(Config{NodePorts: withNodePorts.NodePorts, Tunnel: tunnel.DefaultConfig()}, plan, test.table)
		var got []string
		for _, r := range all {
			got = append(got, fmt.Sprint(r.Pod.Name, " ", r.Size, r.PerSecond))
		}
		if strings.Join(got, ", ") != test.want {
			t.Errorf("%s: the restrictions are %q, want %q", test.name, got, test.want)
		}
	}
}

func TestALeakIsStoppedInTimeIfCountsFollowTheRoom(t *testing.T) {
	for held := 0; held < 61744*83/100; {
		all, room := Usage{flowOf(0): held}.Shares(withNodePorts, tenantsPlan(), Conntrack{})
		if len(all) > 0 && all[0].PerSecond == 0 {
			return
		}
		held += room
	}
	t.Error("the leak has passed 83%")
}

func TestLimitsAndUsersCountByPod(t *testing.T) {
	plan := tenantsPlan()
	plan.Routes[0].Limits.ConnectionsPerPod = 10
	closed := flowOf(1)
	closed.Closed = true
	usage := Usage{flowOf(0): 10, flowOf(1): 7, closed: 100, flowOf(2): 50, flowOf(9): 1}
	if all, room := usage.Limits(plan); len(all) != 1 || all[0].Pod.Name != "a" || room != 3 {
		t.Errorf("the limit restricts %+v and leaves room for %d, want pod a and 3", all, room)
	}
	const want = "[{batch  192.0.2.10 117 100} {shop  192.0.2.10 50 0}] [{batch b 192.0.2.10 107 100} {shop c 192.0.2.10 50 0} {batch a 192.0.2.10 10 0}]"
	if got := fmt.Sprint(usage.Users(plan)); got != want {
		t.Errorf("the users are %s, want %s", got, want)
	}
}

// The listing has only what restrictions and limits add to the table.
func TestRulesOfRestrictionsAndLimits(t *testing.T) {
	cfg := Config{Tunnel: tunnel.DefaultConfig(), Zone: 7}
	policyRoutes, err := cfg.Tunnel.PolicyRoutes([]tunnel.Remote{{VIP: sharedVIP, Inside: sharedVIP}})
	if err != nil {
		t.Fatal(err)
	}
	plan := tenantsPlan()
	plain := Table(cfg, inet.IPv4, plan, policyRoutes)
	plan.Routes[0].Limits.Megabits = 30
	cfg.EverRestricted = true
	cfg.Restrictions = []Restriction{
		{Pod: podOf(&plan.Pods[2]), PerSecond: 4096},
		{Pod: podOf(&plan.Pods[0]), Resource: Resource{VIP: sharedVIP, To: sharedAPI}},
		{Pod: podOf(&plan.Pods[1]), Route: "batch"},
	}
	table := Table(cfg, inet.IPv4, plan, policyRoutes)
	if err := table.Validate(); err != nil {
		t.Error(err)
	}
	golden(t, "testdata/restrictions.txt", model.Listing(nf.Table{Name: TableName, Sets: table.Sets[len(plain.Sets):], Chains: table.Chains[len(plain.Chains):]}))
	cfg.WithoutRates = true
	if listing := model.Listing(Table(cfg, inet.IPv4, plan, policyRoutes)); strings.Contains(listing, "above") || !strings.Contains(listing, "count "+RefusedShare) {
		t.Errorf("a kernel without rates gets these rules:\n%s", listing)
	}
}

func TestUnansweredSYNsAndPingsAreNoOpenConnections(t *testing.T) {
	plan := tenantsPlan()
	plan.Routes[0].Limits.ConnectionsPerPod = 10
	syn, ping, ping6 := flowOf(0), flowOf(0), flowOf(0)
	syn.Connecting = true
	ping.To.Protocol = 1
	ping6.To.Protocol = 58
	if all, room := (Usage{flowOf(0): 9, syn: 20, ping: 20, ping6: 20}).Limits(plan); len(all) > 0 || room != 0 {
		t.Errorf("the limit restricts %+v and leaves room for %d, want no pod and 0", all, room)
	}
}

func TestTheLowerRangeHasItsOwnShares(t *testing.T) {
	cfg, plan := Config{NodePorts: withNodePorts.NodePorts, Tunnel: tunnel.DefaultConfig()}, tenantsPlan()
	for needs, want := range map[bool]string{true: fmt.Sprint([]nf.Ports{{First: 1024, Last: 29999}}), false: "[]"} {
		c := flowOf(0)
		c.InLower = true
		c.NeedsLower = needs
		cfg.Restrictions, _ = Usage{c: 24000}.Shares(cfg, plan, Conntrack{})
		rules, _ := restrictionRules(cfg, plan, map[netip.Addr]uint32{sharedVIP: 0x100})
		var rejected []nf.Ports
		for _, r := range rules {
			if r.Match.Above.PerSecond == 0 {
				rejected = append(rejected, r.Match.SrcPorts)
			}
		}
		if fmt.Sprint(rejected) != want {
			t.Errorf("the rejected source ports are %v, want %s", rejected, want)
		}
	}
}

func TestUDPStreamsCountTowardsTheLimitAndLookupsDoNot(t *testing.T) {
	plan := tenantsPlan()
	plan.Routes[0].Limits.ConnectionsPerPod = 10
	stream := flowOf(0)
	stream.To.Protocol = uint8(cluster.UDP)
	lookup := stream
	lookup.Brief = true
	if all, room := (Usage{stream: 4, lookup: 150}).Limits(plan); len(all) > 0 || room != 6 {
		t.Errorf("4 streams and 150 lookups restrict %+v and leave room for %d, want nobody and 6", all, room)
	}
}
