package chaos

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"github.com/sallyport/sallyport/e2e/lab"
)

// A Flaw is a lasting fault that concerns only tenant A's VIP, route, network or address family, or an unused VIP.
//
// In its texts, WRONG is the misused address, LAST the fourth address after it, NODE its gateway, and VIP is the right VIP of A.
type Flaw struct {
	Name string
	on   func(Mishap) bool // nil: always
	// cause is a regular expression for one line of status. Without it the flaw is harmless: A works, and status has no problem.
	cause string

	ofFamily  bool // it concerns the whole family that is not the base
	onlyIPv6  bool
	tenantNet bool // A's VIP is on a network of its own
	sparesA   bool // A works although status names the cause, unless the flaw is early
	takesPair bool // the quorum cannot lose a further gateway

	wrong func(*containedRun) (netip.Addr, error) // chooses the misused address
	flag  []string                                // a wrong --vip, and the address that a route for it has
	route func(*containedRun, spec)               // changes A's route

	// strike runs for each of the nodes, and again when one of them has booted.
	strike striker
	nodes  []int
}

var allNodes = []int{1, 2, 3, workerNode}

// Flaws are all that a contained run draws from. Add a new row last, so that the first seeds keep theirs.
var Flaws = []*Flaw{
	{Name: "a gateway's address as a VIP", wrong: gatewaysAddr, flag: asVIP, cause: `WRONG.*\bNODE\b|\bNODE\b.*WRONG`},
	{Name: "a gateway's address in a range", on: isSpare, wrong: gatewaysAddr, flag: []string{"WRONG-LAST", "WRONG"}, cause: `WRONG.*\bNODE\b|\bNODE\b.*WRONG`},
	{Name: "a gateway's address as via=", on: usesARP, wrong: gatewaysAddr, flag: asVia, cause: `WRONG.*\bNODE\b|\bNODE\b.*WRONG`},
	{Name: "a worker's address as a VIP", wrong: workersAddr, flag: asVIP, cause: `WRONG.*\bn4\b`},
	{Name: "a worker's address as via=", on: usesARP, wrong: workersAddr, flag: asVia, cause: `WRONG.*\bn4\b`},
	{Name: "the router's address as a VIP", on: usesARP, wrong: routersAddr, flag: asVIP, cause: `WRONG.*(router|next hop)`},
	{
		Name: "other software's floating address as a VIP", on: usesARP,
		wrong: addFloatingAddr, flag: asVIP, cause: `WRONG.*(other software|another host|has the address)`,
	},
	{Name: "a typo in a VIP's interface", on: usesARP, flag: []string{"VIP@eth9", "VIP"}, cause: `no interface eth9`},
	{Name: "a gateway's address as gateway=", on: usesARP, wrong: gatewaysAddr, flag: []string{"VIP@eth0,gateway=WRONG", "VIP"}, cause: `gateway=WRONG|next hop WRONG`},
	{
		Name: "the tenant's interface is missing", on: usesARP, tenantNet: true, cause: `no interface tenant`, nodes: gatewayNodes,
		strike: shell(keepAddrs+"ip link set tenant down && ip link set tenant name away", "ip link set away name tenant up"),
	},
	{
		Name: "the tenant's interface is down", on: usesARP, tenantNet: true, cause: `tenant.* (down|no carrier)`, nodes: gatewayNodes,
		strike: shell(keepAddrs+"ip link set tenant down", "ip link set tenant up"),
	},
	{
		Name: "the tenant's switch is down", on: usesARP, tenantNet: true, cause: `tenant.* (down|no carrier)`, nodes: gatewayNodes,
		strike: func(_ context.Context, w *world, j int) (func() error, error) {
			set := fmt.Sprintf("ip link set n%d-tenant ", j)
			return func() error { return w.sh(lab.Switch, set+"up") }, w.sh(lab.Switch, set+"down")
		},
	},
	{
		Name: "the tenant's router is silent", on: usesARP, tenantNet: true, cause: silentNextHop.String(), nodes: gatewayNodes,
		strike: atSwitch("iifname NODE-tenant oifname router-tenant drop"),
	},
	{
		Name: "a route with an unlisted VIP", cause: unlisted,
		route: func(r *containedRun, route spec) { route["vips"] = []netip.Addr{r.Family.of(freeAddr)} },
	},
	{
		Name: "a route with a gateway's address, which is no VIP", wrong: gatewaysAddr, cause: unlisted,
		route: func(r *containedRun, route spec) { route["vips"] = []netip.Addr{r.wrong} },
	},
	{
		Name: "an FQDN route where the Nodes lack a family of the pods", on: func(m Mishap) bool { return m.DualPods && !m.DualNodes },
		route: func(_ *containedRun, route spec) {
			route["destinations"] = append(route["destinations"].([]spec), spec{"host": hostOfA})
		},
	},
	{Name: "all Nodes lack the VIP's family", ofFamily: true, cause: lacksFamily, nodes: allNodes, strike: unlistFamily},
	{Name: "the worker's Node lacks the VIP's family", ofFamily: true, cause: lacksFamily, nodes: []int{workerNode}, strike: unlistFamily},
	{Name: "the gateways' kernels reject a family's rules", on: isEarly, ofFamily: true, cause: `sally_gw`, nodes: gatewayNodes, strike: fillHook},
	{Name: "the worker's kernel rejects a family's rules", on: isEarly, ofFamily: true, cause: `sally_node`, nodes: []int{workerNode}, strike: fillHook},
	{
		Name: "IPv6 is off on new interfaces", on: isEarly, ofFamily: true, onlyIPv6: true, cause: `disable_ipv6`, nodes: allNodes,
		strike: shell("sysctl -w net.ipv6.conf.default.disable_ipv6=1", "sysctl -w net.ipv6.conf.all.disable_ipv6=0"),
	},
	{
		Name: "other software has a route in the VIP's table", on: func(m Mishap) bool { return !m.Early && m.Boots != workerNode },
		cause: `belongs to other software`, nodes: []int{workerNode}, strike: replaceTunnelRoute,
	},
	{Name: "a file server's address as a VIP", on: usesARP, wrong: addFileServer, flag: asVIP, cause: `WRONG.*has the address`},
}

// groupFlaws replace Flaws in a run with groups, where A's VIP belongs to the pair.
var groupFlaws = []*Flaw{
	{
		Name: "both gateways of the group are down", on: func(m Mishap) bool { return usesARP(m) && !m.Early && m.Boots == workerNode },
		takesPair: true, cause: `VIP.*no holder.*egress=pair`, nodes: pairNodes, strike: like(KillGateway),
	},
	{Name: "the group's label is lost on all nodes", on: usesARP, sparesA: true, cause: `matches egress=pair`, nodes: pairNodes, strike: like(LoseLabel)},
	{Name: "a typo in node=", on: func(m Mishap) bool { return m.Network == ARP }, flag: []string{"VIP@eth0,node=egress=piar", "VIP"}, cause: `matches egress=piar`},
}

var (
	asVIP = []string{"WRONG", "WRONG"}
	asVia = []string{"VIP@eth0,via=WRONG", "VIP"}

	freeAddr = netip.MustParseAddr("192.0.2.77")
)

const (
	keepAddrs   = "sysctl -w net.ipv6.conf.tenant.keep_addr_on_down=1 && "
	lacksFamily = `Node n. has no .*(family|IPv[46])`
	unlisted    = `EgressRoute a: .*no gateway holds`
)

func usesARP(m Mishap) bool { return m.Network != Routed }
func isSpare(m Mishap) bool { return m.Spare }
func isEarly(m Mishap) bool { return m.Early }

func gatewaysAddr(r *containedRun) (netip.Addr, error) {
	addrs := slices.DeleteFunc(slices.Clone(r.addrs[lab.NodeName(r.Gateway)]), func(a netip.Addr) bool { return a.Is6() != (r.Family == 6) })
	return addrs[r.Pick%len(addrs)], nil
}

// workersAddr returns the address that the Node lists. The gateways cannot tell its others from a free address that a route needs.
func workersAddr(r *containedRun) (netip.Addr, error) {
	return r.Family.of(r.world.NodeIP(workerNode)), nil
}

func routersAddr(r *containedRun) (netip.Addr, error) {
	return r.Family.of(netip.MustParseAddr("192.0.2.254")), nil
}

// addFloatingAddr gives a node that does not boot an address, as kube-vip does.
func addFloatingAddr(r *containedRun) (netip.Addr, error) {
	addr, node := r.Family.of(freeAddr), lab.NodeName(r.Gateway)
	if r.Gateway == r.Boots {
		node = lab.NodeName(workerNode)
	}
	r.addrs[node] = append(r.addrs[node], addr)
	return addr, errors.Join(r.world.sh(node, fmt.Sprintf("ip address add %s dev eth0 nodad preferred_lft 0", addr)), r.world.ServeOn(node, addr))
}

// addFileServer puts a host that is no node on the nodes' network.
func addFileServer(r *containedRun) (netip.Addr, error) {
	const server = "files"
	addr := r.Family.of(freeAddr)
	r.addrs[server] = []netip.Addr{addr}
	return addr, errors.Join(r.world.AddHost(server, freeAddr), r.world.ServeOn(server, addr))
}

func unlistFamily(_ context.Context, w *world, j int) (func() error, error) {
	list := func(dualStack bool) error {
		w.Manifests.DualStackNodes = dualStack
		return w.ListNode(j)
	}
	return func() error { return list(true) }, list(false)
}

// fillHook gives a hook of the second family the 1,024 chains that the kernel allows, so that it rejects Sallyport's tables.
func fillHook(ctx context.Context, w *world, j int) (func() error, error) {
	const fill = `nft add table FAMILY full
add() { for i in $(seq $1 $2); do echo "add chain FAMILY full c$i { type filter hook output priority 500; }"; done | nft -f - 2>/dev/null; }
n=0; for step in 1000 16 8 4 2 1; do if add $((n + 1)) $((n + step)); then n=$((n + step)); fi; done`
	family := map[bool]string{false: "ip6", true: "ip"}[w.Options.IPv6Only]
	return shell(strings.ReplaceAll(fill, "FAMILY", family), "nft delete table "+family+" full")(ctx, w, j)
}

// replaceTunnelRoute puts a blackhole in the place of an agent's route to A's VIP, which is the lab's last.
func replaceTunnelRoute(ctx context.Context, w *world, j int) (func() error, error) {
	end := w.InsideOf(w.Options.VIPs[len(w.Options.VIPs)-1])
	routes, err := w.Exec(lab.NodeName(j), "ip", "route", "show", "table", "all")
	table := regexp.MustCompile(`default .* dst ` + end.String() + ` .*( table \d+)`).FindStringSubmatch(routes)
	if table == nil {
		return nil, errors.Join(err, fmt.Errorf("n%d has no tunnel route to %s", j, end))
	}
	route := "blackhole " + netip.PrefixFrom(end, 0).Masked().String() + table[1]
	return shell("ip route replace "+route, "ip route delete "+route)(ctx, w, j)
}
