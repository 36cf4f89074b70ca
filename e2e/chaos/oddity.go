package chaos

import (
	"context"
	"errors"
	"fmt"
	"regexp"

	"github.com/sallyport/sallyport/e2e/lab"
)

// An Oddity is something unusual and harmless, which a guard could take for a fault. It stays for the whole run.
type Oddity struct {
	Name string
	on   func(Site) bool // nil: on every site
	// report matches the one problem that status must have for it. Without one, the tools must be quiet.
	report *regexp.Regexp
	alert  *regexp.Regexp // matches the alerts that it may fire

	prepare action // before the programs start; may be nil
	begin   action // once traffic flows; may be nil
}

// Oddities are all that a healthy run draws from. Add a new row last, so that each seed keeps the others.
var Oddities = []*Oddity{
	{ // A NetworkPolicy denies a port, and the selected pods keep trying.
		Name:    "denied-pods",
		prepare: onNodes(iptables("-A FORWARD -i cni0 -p tcp --dport 25 -j DROP")),
		begin:   (*healthyRun).retryDeniedPort,
	},
	{ // The router answers pings only from its own subnets.
		Name: "router-filters-pings",
		prepare: onHost(lab.Router, filter("inet pings", "input",
			"icmp type echo-request ip saddr != { 192.0.2.0/24, 10.0.0.0/8 } drop; icmpv6 type echo-request ip6 saddr != { 2001:db8::c000:200/120, 2001:db8::a00:0/104 } drop")),
	},
	{
		Name:    "nodes-filter-pings",
		prepare: onNodes(filter("inet pings", "input", "icmp type echo-request drop; icmpv6 type echo-request drop")),
	},
	{ // Only the ports of docs/install.md are open, and that of the site's DNS server. CNIs require trust in the pods' interface.
		Name: "host-firewall",
		prepare: onNodes(filter("inet firewall", "input", `policy drop; ct state established,related accept; iifname { "lo", "cni0" } accept; `+
			"icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert } accept; udp dport { 53, 4793, 4794, 7964 } accept; tcp dport { 53, 7964-7966, 9871, 9872 } accept")),
	},
	{ // The next hop has a virtual MAC and accepts no ping (RFC 9568). Replies come from the real MAC, which a switchover changes.
		Name: "vrrp", on: Site.usesARP,
		prepare: onHost(lab.Router, virtualRouter+filter("inet vrrp", "input", "ip daddr 192.0.2.254 drop; ip6 daddr 2001:db8::c000:2fe icmpv6 type echo-request drop")),
		begin:   onHost(lab.Router, "ip link set eth0 address 02:00:00:00:00:0b"),
	},
	{
		Name: "router-ignores-unicast-arp", on: Site.usesARP,
		prepare: onHost(lab.Router, filter("netdev unicast", "ingress device eth0", "arp operation request ether daddr != ff:ff:ff:ff:ff:ff drop")),
	},
	{ // Policy routing of other software, in bits of its own.
		Name:    "masked-connmark",
		prepare: onNodes(connmark("--mask 0xf") + iptables("-t mangle -A PREROUTING -m conntrack --ctstate NEW -j MARK --set-mark 1/0xf")),
	},
	{ // On a holder, and for callbacks, these rules are a true fault.
		Name: "whole-connmark", on: func(s Site) bool { return !s.Callbacks }, report: regexp.MustCompile(`its rules write fwmark bits`),
		alert:   regexp.MustCompile(`SallyportProblem.*Misconfigured`),
		prepare: inOrder(onHost(lab.NodeName(workerNode), connmark("")), (*healthyRun).workerOnlyVotes),
	},
	{Name: "nat-in-pods", prepare: (*healthyRun).addGuests},
	{Name: "shared-address", prepare: (*healthyRun).addUploader, begin: (*healthyRun).shareAddress},
	{Name: "neighbour-in-block", on: func(s Site) bool { return s.OnLink }, prepare: (*healthyRun).addNeighbour},
	{Name: "stray-datagrams", begin: (*healthyRun).sendStrayDatagrams},
	{Name: "lookups-under-a-limit", on: func(s Site) bool { return s.Limits }, prepare: (*healthyRun).addResolver, begin: (*healthyRun).keepResolving},
	{ // RFC 4594 allows that for packets of hosts.
		Name:    "switch-drops-cs6",
		prepare: onHost(lab.Switch, filter("bridge edge", "forward", "meta l4proto udp ip dscp cs6 drop; meta l4proto udp ip6 dscp cs6 drop")),
	},
	{ // No reply can vouch for a gateway.
		Name: "idle",
		begin: func(r *healthyRun, _ context.Context) error {
			r.idle = true
			return nil
		},
	},
	{ // The manual of conntrackd advises this filter. The agents hear of no new connection.
		Name:    "few-conntrack-events",
		prepare: onNodes(filter("inet events", "prerouting", "ct zone 0 ct event set assured,destroy")),
	},
	{Name: "busy-neighbour", prepare: (*healthyRun).crowdConntrack},
	{ // The router answers the pings of the hosts, but not those of the VIPs.
		Name: "router-filters-vip-pings", on: Site.usesARP,
		prepare: (*healthyRun).filterVIPPings,
	},
	{Name: "partner-down", prepare: addCaller("down", deadPartner), begin: keepCalling("down", deadPartner)},
	{ // Its firewall drops the VIP's SYNs.
		Name:    "partner-has-not-allowed-the-vip",
		prepare: inOrder(addCaller("early", lab.PublicAddr), onHost(lab.PartnerHost, filter("inet allowlist", "input", fmt.Sprintf("tcp dport %d drop", closedPort)))),
		begin:   keepCalling("early", lab.PublicAddr),
	},
	{Name: "floating-pod-address", prepare: (*healthyRun).addFloatingAddresses},
}

// virtualRouter moves the router's addresses and its MAC to a macvlan, as keepalived does with use_vmac. In this order, no
// node learns the real MAC for them.
const virtualRouter = `virtual=$(ip -br link show eth0 | awk '{print $3}')
sysctl -w net.ipv4.conf.all.arp_ignore=1 net.ipv4.conf.all.arp_announce=2 net.ipv4.conf.eth0.promote_secondaries=1
ip addr add 192.0.2.252/24 dev eth0
ip addr add 2001:db8::c000:2fc/120 dev eth0 nodad
ip addr del 192.0.2.254/24 dev eth0
ip addr del 2001:db8::c000:2fe/120 dev eth0
ip link set eth0 address 02:00:00:00:00:0a
ip link add vrrp link eth0 address $virtual up type macvlan mode bridge
ip addr add 192.0.2.254/32 dev vrrp
ip addr add 2001:db8::c000:2fe/128 dev vrrp nodad
`

func filter(table, hook, rules string) string {
	return fmt.Sprintf("nft 'table %s { chain theirs { type filter hook %s priority 0; %s; }; }'\n", table, hook, rules)
}

func iptables(rule string) string {
	return fmt.Sprintf("iptables-nft %[1]s\nip6tables-nft %[1]s\n", rule)
}

func connmark(mask string) string {
	return iptables("-t mangle -A PREROUTING -j CONNMARK --restore-mark "+mask) + iptables("-t mangle -A POSTROUTING -j CONNMARK --save-mark "+mask)
}

func onHost(host, script string) action {
	return func(r *healthyRun, _ context.Context) error { return r.world.sh(host, "set -e\n"+script) }
}

func onNodes(script string) action {
	return func(r *healthyRun, ctx context.Context) (err error) {
		for j := 1; j <= r.world.Options.Nodes; j++ {
			err = errors.Join(err, onHost(lab.NodeName(j), script)(r, ctx))
		}
		return err
	}
}
