package vxlan

import (
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/datapath/tunnel"
)

// podsIPv6 are behind node two.
func podsIPv6(n int) map[netip.Addr]netip.Addr {
	nodeOf := make(map[netip.Addr]netip.Addr, n)
	for i, pod := 0, ipv6.pod; i < n; i, pod = i+1, pod.Next() {
		nodeOf[pod] = ipv6.two
	}
	return nodeOf
}

func upIPv6(t *testing.T, cfg tunnel.Config) tunnel.Plan {
	t.Helper()
	policyRoutes, err := cfg.PolicyRoutes([]tunnel.Remote{{VIP: ipv6.vip, Inside: ipv6.vip}})
	if err != nil {
		t.Fatal(err)
	}
	return cfg.AgentPlan(ipv6.one, policyRoutes)
}

func TestIPv6AsTheKernelListsIt(t *testing.T) {
	host(t)
	cfg := tunnel.DefaultConfig()
	a, plan := applier(t, cfg), upIPv6(t, cfg)
	apply(t, a, plan)
	rule := plan.Rules[0]
	want := fmt.Sprintf(`95:	from all fwmark %#x/0x1f00 lookup %d proto 83
unicast default  encap ip6 id 51 src 2001:db8:2::1 dst 2001:db8:2::10 hoplimit 0 tc 0 csum dev sally0 proto 83 scope global metric 1024 mtu lock 1444 pref medium
throw 2001:db8:2::10 dev lo proto 83 scope global metric 1024 pref medium
`, rule.Value, rule.Table)
	got := shell(t, fmt.Sprintf("ip -6 -d rule show pref 95; ip -6 -d route show table %d | sort -r", rule.Table))
	if got != want {
		t.Errorf("there are\n%swant\n%s", got, want)
	}
	if addrs := shell(t, "ip addr show dev sally0"); strings.Contains(addrs, "inet") {
		t.Errorf("in a cluster of IPv6 only the device has an address:\n%s", addrs)
	}
}

func TestIPv6RepairAfterTampering(t *testing.T) {
	host(t)
	cfg := tunnel.DefaultConfig()
	a, plan := applier(t, cfg), cfg.GatewayPlan(ipv6.one, maps.All(podsIPv6(5)))
	apply(t, a, plan)
	const look = "ip -6 -d rule; ip -6 -d route show table 5331; ip -d link show sally0"
	before := shell(t, look)
	const route = "encap ip6 id 51 src 2001:db8:2::1 dst 2001:db8:2::2"
	for _, harm := range []string{
		"ip link set sally0 down",
		"ip link set sally0 mtu 1200; ip link set sally0 mtu 1464", // the kernel takes all of IPv6 off, and does not put it back
		"sysctl -qw net.ipv6.conf.sally0.disable_ipv6=1; sysctl -qw net.ipv6.conf.sally0.disable_ipv6=0",
		"ip -6 rule del pref 95",
		"ip -6 rule add pref 95 fwmark 0x100/0x100 lookup 5331 proto 83",
		"ip -6 rule add pref 96 to 2001:db8::/32 lookup 5331 proto 83",
		"ip -6 route flush table 5331",
		"ip -6 route del 2001:db8:244:1::11 table 5331",
		"ip -6 route add 2001:db8:244:9::9 " + route + " csum dev sally0 table 5331 proto 83",
		"ip -6 route replace 2001:db8:244:1::11 " + route + " dev sally0 table 5331 proto 83 mtu lock 1444",
		"ip -6 route replace 2001:db8:244:1::11 " + route + " csum dev sally0 table 5331 proto 83 mtu 1444",
		"ip -6 route replace 2001:db8:244:1::11 " + route + " csum dev sally0 table 5331 proto 83",
		"ip -6 route append 2001:db8:244:1::11 via 2001:db8:2::9 table 5331 proto 83",
		"ip -6 route add 2001:db8:244:1::11 via 2001:db8:2::9 metric 9 table 5331 proto 83",
	} {
		shell(t, harm)
		if n := writes(a, func() { apply(t, a, plan) }); n == 0 {
			t.Errorf("after %s nothing was repaired", harm)
		}
		if after := shell(t, look); after != before {
			t.Fatalf("before %s:\n%s\nafter:\n%s", harm, before, after)
		}
		if n := writes(a, func() { apply(t, a, plan) }); n != 0 {
			t.Errorf("after the repair of %s %d messages were sent", harm, n)
		}
	}
}

// TestIPv4PaysNothingForIPv6 where no VIP has it.
func TestIPv4PaysNothingForIPv6(t *testing.T) {
	host(t)
	const look = "ip -6 rule; ip -6 route show table all | grep -v -e '^fe80' -e '^ff00' -e '^multicast'"
	cfg := tunnel.DefaultConfig()
	a, before := applier(t, cfg), shell(t, look)
	apply(t, a, up(t, cfg, vipA))
	six := upIPv6(t, cfg)
	if n := writes(a, func() {
		if err := a.Remove(t.Context(), six); err != nil {
			t.Error(err)
		}
	}); n != 0 {
		t.Errorf("%d messages, where nothing was", n)
	}
	if after := shell(t, look); after != before || a.mirrors[unix.AF_INET6].subscribed {
		t.Errorf("subscribed: %t, before:\n%s\nafter:\n%s", a.mirrors[unix.AF_INET6].subscribed, before, after)
	}
	apply(t, a, six)
	if err := a.Remove(t.Context(), six); err != nil {
		t.Error(err)
	}
	if after := shell(t, look); after != before || a.mirrors[unix.AF_INET6].subscribed {
		t.Errorf("after IPv6 was there and went, subscribed: %t, before:\n%s\nafter:\n%s", a.mirrors[unix.AF_INET6].subscribed, before, after)
	}
}

// TestIPv6HasAnMTUOfItsOwn in the routes: the device's is that of IPv4.
func TestIPv6HasAnMTUOfItsOwn(t *testing.T) {
	host(t)
	cfg := tunnel.DefaultConfig()
	a, four, six := applier(t, cfg), up(t, cfg, vipA), upIPv6(t, cfg)
	for _, c := range []struct {
		harm          string
		device, route int // 0: IPv6 is refused
		problem       string
	}{
		{"true", 1464, 1444, ""},
		{"sysctl -qw net.ipv6.conf.eth0.mtu=1400", 1464, 1344, ""}, // as a router may advertise it
		{"ip link set eth0 mtu 9000", 8964, 8944, ""},
		{"ip link set eth0 mtu 1320", 1284, 1280, "eth0 leaves IPv6 packets inside the tunnel an MTU of 1264: raise its MTU to 1336"},
		{"ip link set eth0 mtu 1300", 1264, 0, "eth0 leaves IPv6 packets inside the tunnel an MTU of 1244: raise its MTU to 1336"},
		{"ip link set eth0 mtu 1500", 1464, 1444, ""},
	} {
		shell(t, "sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1; "+c.harm)
		apply(t, a, four)
		err := a.Apply(t.Context(), six)
		if (err != nil) != (c.route == 0) || err != nil && !strings.Contains(err.Error(), "interface with 192.0.2.1 to 1336") {
			t.Errorf("after %s: %v", c.harm, err)
		}
		if n := writes(a, func() { apply(t, a, four); _ = a.Apply(t.Context(), six) }); n != 0 {
			t.Errorf("after %s: the second time %d messages were sent", c.harm, n)
		}
		if dev, err := a.conn.link("sally0", 0); err != nil || dev.mtu != c.device {
			t.Errorf("after %s: the device's MTU is %d, %v", c.harm, dev.mtu, err)
		}
		routes := shell(t, fmt.Sprintf("ip -6 route show table %d", six.Rules[0].Table))
		if is := strings.Contains(routes, fmt.Sprintf("mtu lock %d ", c.route)); is != (c.route != 0) {
			t.Errorf("after %s: want MTU %d in\n%s", c.harm, c.route, routes)
		}
		var problems []string
		for _, p := range a.Check() {
			problems = append(problems, p.Object.String()+" "+p.Message)
		}
		if said := strings.Join(problems, "\n"); c.problem == "" && said != "" || !strings.Contains(said, c.problem) {
			t.Errorf("after %s the problems are %q", c.harm, said)
		}
	}
	// Who has no IPv4 there any more goes on with IPv6.
	shell(t, "ip addr del 192.0.2.1/24 dev eth0; ip link set eth0 mtu 1400")
	if err := a.Apply(t.Context(), four); err == nil {
		t.Error("an address that this host has not is taken for a tunnel end")
	}
	apply(t, a, six)
	shell(t, "sysctl -qw net.ipv6.conf.all.forwarding=0")
	if problems := fmt.Sprint(a.Check()); !strings.Contains(problems, "net.ipv6.conf.all.forwarding") {
		t.Errorf("problems are %s", problems)
	}
}

// TestOneEndDecidesOfTheDevice though the one in IPv6 is on another interface: else its MTU would change with
// every Apply.
func TestOneEndDecidesOfTheDevice(t *testing.T) {
	host(t)
	shell(t, "ip link add eth1 mtu 9000 type veth peer name peer1; ip link set eth1 up; ip addr add 2001:db8:7::1/64 dev eth1 nodad")
	cfg := tunnel.DefaultConfig()
	a, four, six := applier(t, cfg), up(t, cfg, vipA), cfg.GatewayPlan(netip.MustParseAddr("2001:db8:7::1"), maps.All(podsIPv6(1)))
	apply(t, a, six)
	apply(t, a, four)
	if n := writes(a, func() { apply(t, a, six); apply(t, a, four) }); n != 0 {
		t.Errorf("%d messages were sent again", n)
	}
	if routes := shell(t, "ip -6 route show table 5331"); !strings.Contains(routes, "mtu lock 8944") {
		t.Errorf("routes are\n%s", routes)
	}
}

// TestIPv6IsNotWiderThanPods whose MTU is below what the tunnel has room for.
func TestIPv6IsNotWiderThanPods(t *testing.T) {
	host(t)
	cfg := tunnel.DefaultConfig()
	a, plan := applier(t, cfg), cfg.GatewayPlan(ipv6.one, maps.All(podsIPv6(1)))
	for pods, want := range map[int]string{0: "1444", 1450: "1444", 1400: "1400"} {
		plan.MTU = pods
		apply(t, a, plan)
		if routes := shell(t, "ip -6 route show table 5331"); !strings.Contains(routes, "mtu lock "+want) {
			t.Errorf("with pods' MTU of %d the routes are %s", pods, routes)
		}
	}
}

// No kernel of ours refuses it.
func TestAKernelWithoutIPv6RulesIsNamed(t *testing.T) {
	err := withIPv6Hint(fmt.Errorf("add ip -6 rule 95: %w", unix.EAFNOSUPPORT))
	if !errors.Is(err, unix.EAFNOSUPPORT) || !strings.Contains(err.Error(), "CONFIG_IPV6_MULTIPLE_TABLES") {
		t.Error(err)
	}
	if err := withIPv6Hint(unix.EEXIST); !errors.Is(err, unix.EEXIST) {
		t.Errorf("another error became %v", err)
	}
}

func TestIPv6WaysAreTold(t *testing.T) {
	host(t)
	cfg := tunnel.DefaultConfig()
	a, plan := applier(t, cfg), upIPv6(t, cfg)
	if p, err := a.Pending(plan, ipv6.partner); err != nil || len(p.Device) != 1 || len(p.Rules) != 1 || len(p.Routes) != 2 {
		t.Errorf("before, pending are %+v, %v", p, err)
	}
	apply(t, a, plan)
	if p, err := a.Pending(plan, ipv6.partner); err != nil || len(p.Device)+len(p.Rules)+len(p.Routes) != 0 {
		t.Errorf("pending are %+v, %v", p, err)
	}
	want := tunnel.Lookup{Device: "sally0", Table: plan.Rules[0].Table, Remote: ipv6.vip}
	if got, err := a.Lookup(ipv6.partner, plan.Rules[0].Value); err != nil || got != want {
		t.Errorf("way %+v, %v; want %+v", got, err, want)
	}
	if mtu, err := a.MTU(ipv6.two); err != nil || mtu != 1500 {
		t.Errorf("the MTU to a neighbour is %d, %v", mtu, err)
	}
}

// TestSlotsAreOneSpace for the VIPs of both address families, whichever program claims them.
func TestSlotsAreOneSpace(t *testing.T) {
	host(t)
	cfg := tunnel.DefaultConfig()
	cfg.Marks.Mask = 0x700 // six VIPs
	gateway, agent := applier(t, cfg), applier(t, cfg)
	claim := func(a *Applier, marks tunnel.Marks, plan func(tunnel.Config, []tunnel.PolicyRoute) tunnel.Plan, vips ...netip.Addr) tunnel.Marks {
		t.Helper()
		marks, err := a.Reserve(t.Context(), marks, func(m tunnel.Marks) (tunnel.Plan, error) {
			c := cfg
			c.Marks = m
			var remotes []tunnel.Remote
			for _, v := range vips {
				remotes = append(remotes, tunnel.Remote{VIP: v, Inside: v})
			}
			policyRoutes, err := c.PolicyRoutes(remotes)
			return plan(c, policyRoutes), err
		})
		if err != nil {
			t.Fatal(err)
		}
		return marks
	}
	down := func(c tunnel.Config, policyRoutes []tunnel.PolicyRoute) tunnel.Plan {
		return c.GatewayPlan(local, nil, policyRoutes...)
	}
	upward := func(c tunnel.Config, policyRoutes []tunnel.PolicyRoute) tunnel.Plan {
		return c.AgentPlan(local, policyRoutes)
	}
	had := claim(gateway, cfg.Marks, down, ipv6.vip, ipv6.vip.Next())
	got := claim(agent, cfg.Marks, upward, vipA, vipB, vipB.Next(), ipv6.vip)
	if got.Given[ipv6.vip] != had.Given[ipv6.vip] {
		t.Errorf("%s has slot %d, and for the other program %d", ipv6.vip, had.Given[ipv6.vip], got.Given[ipv6.vip])
	}
	if slots := slices.Sorted(maps.Values(got.Given)); len(slots) != 5 || len(slices.Compact(slots)) != 5 {
		t.Errorf("slots are %v", got.Given)
	}
	if _, vips, err := agent.Reserved(cfg.Marks, cfg.AgentPlan(local, nil)); err != nil || !slices.Contains(vips, ipv6.vip) || len(vips) != 4 {
		t.Errorf("the agent has claimed %v, %v", vips, err)
	}
	if got = claim(agent, got, upward, vipA); len(got.Given) != 6-1 { // what was given is kept in mind
		t.Errorf("slots are %v", got.Given)
	}
	if rules := shell(t, "ip -6 rule"); strings.Count(rules, "lookup") != 2+2 { // the kernel's and the gateway's
		t.Errorf("a VIP that the agent has no more is still claimed:\n%s", rules)
	}
}
