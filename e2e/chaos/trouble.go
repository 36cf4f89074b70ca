package chaos

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/sallyport/sallyport/e2e/lab"
)

// A Trouble is a fault that stays for several turns, while its node lives on or stays dead.
type Trouble struct {
	Name  string
	place place
	on    func(Site) bool // nil: on every site
	// cause matches a problem in status that names the true cause.
	cause *regexp.Regexp

	takesVote bool // the node's gateway no longer votes
	cutsPods  bool // no gateway can help the node's own pods
	harmless  bool // every gateway can still carry the traffic
	lingers   bool // the programs report it for minutes after its end, unless they restart
	relabels  bool // the node's gateway forgets its group's connections

	strike striker
}

// A striker causes a trouble at node j, and returns what ends it.
type striker func(ctx context.Context, w *world, j int) (repair func() error, err error)

// place is where a trouble strikes.
type place int

const (
	oneGateway place = iota
	theWorker
	theRouter
)

// Troubles are all lasting faults. A new row is drawn and judged without further code.
var Troubles = []*Trouble{
	{
		Name: "no default route", on: Site.usesARP, cause: regexp.MustCompile(`no (default )?route`), cutsPods: true,
		strike: shell("ip route del default", "ip route add default via 192.0.2.254"),
	},
	{
		Name: "a blackhole route to the partner", cause: regexp.MustCompile(`no route to`), cutsPods: true,
		strike: shell("ip route add blackhole 203.0.113.5", "ip route del blackhole 203.0.113.5"),
	},
	{
		Name: "forwarding off", cause: forwardingOff, cutsPods: true,
		strike: turnForwardingOff,
	},
	{
		Name: "a firewall drops the tunnel", cause: regexp.MustCompile(`firewall`), cutsPods: true, lingers: true,
		strike: shell("nft 'table inet theirs { chain input { type filter hook input priority 0; udp dport 4793 drop; }; }'", "nft delete table inet theirs"),
	},
	{
		Name: "a firewall drops what the pods send", cause: regexp.MustCompile(`firewall`), cutsPods: true, lingers: true,
		strike: shell(`nft 'table inet theirs { chain forward { type filter hook forward priority -10; iifname { sally0, cnisally0 } ct direction original drop; }; }'`, "nft delete table inet theirs"),
	},
	{
		Name: "cut off from the router", on: Site.usesARP, cause: silentNextHop, lingers: true,
		strike: atSwitch("iifname NODE oifname router drop; iifname router oifname NODE drop"),
	},
	{
		Name: "port security lacks the VIPs", on: Site.usesARP, cause: silentNextHop, lingers: true,
		strike: atSwitch("iifname NODE ip saddr 192.0.2.12/30 drop; iifname NODE arp saddr ip 192.0.2.12/30 drop; iifname NODE ip6 saddr 2001:db8::c000:20c/126 drop"),
	},
	{
		Name: "the mover fails", on: Site.isCloud, cause: regexp.MustCompile(`MoverFails`), lingers: true,
		strike: func(_ context.Context, w *world, j int) (func() error, error) {
			w.failingMovers[j] = true
			w.failMovers()
			return func() error {
				delete(w.failingMovers, j)
				w.failMovers()
				return nil
			}, nil
		},
	},
	{Name: "gateway killed", cause: deadGateway, takesVote: true, strike: like(KillGateway)},
	{Name: "power cut", cause: deadGateway, takesVote: true, cutsPods: true, strike: like(PowerCut)},
	{
		Name: "forwarding off on the worker", place: theWorker, cause: forwardingOff,
		strike: turnForwardingOff,
	},
	{
		Name: "the router is down", place: theRouter, on: Site.usesARP, cause: silentNextHop, lingers: true,
		strike: atSwitch("iifname router drop"),
	},
	{
		Name: "the router ignores gratuitous ARP", place: theRouter, on: Site.usesARP, harmless: true,
		strike: func(_ context.Context, w *world, _ int) (func() error, error) {
			const set = "sysctl -w net.ipv4.conf.eth0.drop_gratuitous_arp=%d net.ipv4.neigh.eth0.base_reachable_time_ms=%d"
			return func() error { return w.sh(lab.Router, fmt.Sprintf(set, 0, 30_000)) }, w.sh(lab.Router, fmt.Sprintf(set, 1, 14_400_000))
		},
	},
}

// groupTroubles are the further lasting faults of a site with groups.
var groupTroubles = []*Trouble{
	{Name: "its label is lost", cause: nodeOption, relabels: true, strike: like(LoseLabel)},
	{
		Name: "it has the other group's label", cause: nodeOption, relabels: true,
		strike: func(_ context.Context, w *world, j int) (func() error, error) {
			return w.relabel(w.groupOf(j).other(), j)
		},
	},
}

// typo is the trouble of the gateway at which a bad rollout has stopped.
var typo = &Trouble{Name: "a typo in --vip", cause: regexp.MustCompile(`eth9`)}

var (
	forwardingOff = regexp.MustCompile(`ip_forward`)
	silentNextHop = regexp.MustCompile(`(next hop|router).*(answer|respon|repl)`)
	nodeOption    = regexp.MustCompile(`matches egress=|only on egress=`)
	deadGateway   = regexp.MustCompile(`gossip address .* does not answer`)

	turnForwardingOff = shell("sysctl -w net.ipv4.ip_forward=0", "sysctl -w net.ipv4.ip_forward=1")
)

// stopsAll reports whether no gateway can carry the worker's traffic during the trouble.
func (t *Trouble) stopsAll() bool { return t.place != oneGateway && !t.harmless }

func (w *world) sh(host, command string) error {
	_, err := w.Exec(host, "sh", "-c", command)
	return err
}

// shell runs the commands on the node.
func shell(fault, repair string) striker {
	return func(_ context.Context, w *world, j int) (func() error, error) {
		return func() error { return w.sh(lab.NodeName(j), repair) }, w.sh(lab.NodeName(j), fault)
	}
}

// atSwitch gives the switch nftables rules, in which NODE stands for the node's port.
func atSwitch(rules string) striker {
	return func(_ context.Context, w *world, j int) (func() error, error) {
		table := fmt.Sprint("table bridge trouble", j)
		add := fmt.Sprintf("nft '%s { chain forward { type filter hook forward priority 0; %s; }; }'", table, strings.ReplaceAll(rules, "NODE", lab.NodeName(j)))
		return func() error { return w.sh(lab.Switch, "nft delete "+table) }, w.sh(lab.Switch, add)
	}
}

// like causes a short fault, which lasts until it is repaired.
func like(kind Kind) striker {
	return func(ctx context.Context, w *world, j int) (func() error, error) {
		return w.strike(ctx, Fault{Kind: kind, Role: Holder}, map[Role]int{Holder: j})
	}
}

func (w *world) failMovers() {
	var nodes []int
	for j := range w.failingMovers {
		nodes = append(nodes, j)
	}
	w.Cloud.Fail(nodes...)
}

// restartGateway stops node j's gateway, and starts it with its usual flags.
func (w *world) restartGateway(j int) error {
	return errors.Join(w.end(lab.Gateway, j), w.starter(lab.Gateway, j)())
}
