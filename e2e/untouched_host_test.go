package e2e

// This file plays the other software on the twins' nodes.

import (
	"errors"
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/e2e/lab"
)

// containerHostFirewall is like Docker's. Sallyport adds its accept rules to it, which must admit no bystander.
const containerHostFirewall = `*filter
:FORWARD DROP [0:0]
-A FORWARD -i cni0 -j ACCEPT
-A FORWARD -i docker0 -j ACCEPT
-A FORWARD -o cni0 -s %s -j ACCEPT
-A FORWARD -m conntrack --ctstate RELATED,ESTABLISHED,DNAT -j ACCEPT
COMMIT
`

const vpnTable = 100

// furnishNode gives a node what all scenes need.
func furnishNode(l *lab.Lab, j int) error {
	node := lab.NodeName(j)
	pods := netip.PrefixFrom(lab.PodCIDR(j).Addr(), 16).Masked()
	errs := []error{l.AddContainer(j), l.AddVPN(j), l.Route(lab.Router, lab.PodCIDR(j), lab.OutsideAddr(j))}
	run := func(input string, command ...string) {
		_, err := feedHost(l, node, input, command...)
		errs = append(errs, err)
	}
	run(fmt.Sprintf(containerHostFirewall, pods), "iptables-nft-restore", "--noflush")
	run(fmt.Sprintf(containerHostFirewall, lab.TwinRange(pods)), "ip6tables-nft-restore", "--noflush")
	for _, router := range []netip.Addr{lab.VPNRouter(j), lab.Twin(lab.VPNRouter(j))} {
		run("", "ip", "route", "add", "default", "via", router.String(), "table", strconv.Itoa(vpnTable))
	}
	// On a busy machine, an entry that expires would look like one that Sallyport has deleted.
	run("", "sysctl", "net.netfilter.nf_conntrack_udp_timeout=600", "net.netfilter.nf_conntrack_udp_timeout_stream=600")
	for _, host := range []string{node, selected(j), unselected(j), lab.ContainerName(j)} {
		errs = append(errs, unlimitICMP(l, host))
	}
	return errors.Join(errs...)
}

// unlimitICMP makes a host answer every datagram to a closed port. With the rate limit, the labs would differ by chance.
func unlimitICMP(l *lab.Lab, host string) error {
	ns, err := l.Namespace(host)
	if err != nil {
		return err
	}
	return ns.Sysctls("ipv4/icmp_ratemask=0", "ipv6/icmp/ratemask=0")
}

// hostStages are the places of the other software's rules. Every packet passes one hook of each stage.
var hostStages = map[string][]string{
	"raw":       {"filter hook prerouting priority raw", "filter hook output priority raw"},
	"mangle":    {"filter hook prerouting priority mangle", "route hook output priority mangle"},
	"translate": {"nat hook prerouting priority -100", "nat hook output priority -100"},
	"filter":    {"filter hook input priority filter", "filter hook forward priority filter", "filter hook output priority filter"},
	"leaving":   {"filter hook input priority mangle", "filter hook postrouting priority mangle"},
	"watch":     {"filter hook input priority 1000", "filter hook postrouting priority 1000"},
}

// ruleset returns node j's table. Its set records the fwmarks with which packets leave netfilter.
func (s scene) ruleset(j int) string {
	var text strings.Builder
	add := func(kind, format string, args ...any) {
		fmt.Fprintf(&text, "add %s inet other %s\n", kind, fmt.Sprintf(format, args...))
	}
	add("table", "")
	add("set", "fwmarks { type inet_service . mark; flags dynamic; }")
	for stage, hooks := range hostStages {
		add("chain", "at-%s", stage)
		for i, hook := range hooks {
			add("chain", "%s%d { type %s; }", stage, i, hook)
			add("rule", "%s%d meta l4proto { tcp, udp } th dport %d-%d jump at-%[1]s", stage, i, firstBystanderPort, lastBystanderPort)
		}
	}
	add("rule", "at-watch add @fwmarks { th dport . meta mark }")
	for _, b := range s.bystanders {
		rule := func(applies bool, stage, format string, args ...any) {
			if applies && b.node == j {
				add("rule", "at-%s %s dport %d-%d %s", stage, b.network, b.port, b.port+1, fmt.Sprintf(format, args...))
			}
		}
		family := "ip"
		if b.v6 {
			family = "ip6"
		}
		rule(b.untracked, "raw", "notrack")
		rule(b.zone != 0, "raw", "ct zone set %d", b.zone)
		rule(b.ctMark != 0, b.ctStage, "ct state new ct mark set %#x", b.ctMark)
		rule(b.fwmark != 0, b.fwStage, "meta mark set %#x", b.fwmark)
		rule(b.redirect, "translate", "redirect")
		rule(b.dialled.IsValid() && !b.redirect, "translate", "dnat %s to %s", family, b.inFamily(b.to.addr))
	}
	return text.String()
}

// configure adds or deletes node j's floating address and ip rules.
func (s scene) configure(l *lab.Lab, j int, verb string) error {
	for family, floating := range map[string]netip.Prefix{"-4": s.floating[j], "-6": lab.TwinRange(s.floating[j])} {
		v6 := floating.Addr().Is6()
		script := fmt.Sprintf("address %s %s dev eth0", verb, floating)
		if v6 {
			script += " nodad" // as keepalived does
		}
		script += "\n"
		for _, b := range s.bystanders {
			if b.node == j && b.v6 == v6 && b.rulePriority != 0 {
				script += fmt.Sprintf("rule %s priority %d fwmark %#x/%#[3]x dport %d table %d\n", verb, b.rulePriority, b.fwmark, b.port, vpnTable)
			}
		}
		if _, err := feedHost(l, lab.NodeName(j), script, "ip", family, "-batch", "-"); err != nil {
			return err
		}
	}
	return nil
}

func (s scene) apply(l *lab.Lab, j int) error {
	_, err := feedHost(l, lab.NodeName(j), s.ruleset(j), "nft", "-f", "-")
	return errors.Join(err, s.configure(l, j, "add"), forgetFloating(l, lab.NodeName(j)))
}

// forgetFloating stands in for the announcement of floating addresses that have moved.
func forgetFloating(l *lab.Lab, host string) error {
	_, err := feedHost(l, host, fmt.Sprintf("neighbour flush to %s\nneighbour flush to %s\n", floatingNet, lab.TwinRange(floatingNet)), "ip", "-batch", "-")
	return err
}

func (s scene) remove(l *lab.Lab, j int) error {
	_, err := l.Exec(lab.NodeName(j), "nft", "delete table inet other")
	return errors.Join(err, s.configure(l, j, "delete"), onHost(l, lab.NodeName(j), func() error {
		_, err := conntrack.Forget(conntrack.Mark{}, isBystanders)
		return err
	}))
}

func isBystanders(e *conntrack.Entry) bool {
	return firstBystanderPort <= e.Original.DstPort && e.Original.DstPort <= lastBystanderPort
}

// noteConntrack notes the entries of the established connections on all nodes. A deleted entry can come back with the
// next packet, but then has another ID.
func noteConntrack(w *world, visits []*visit) {
	tables, err := fromNodes(w, func(l *lab.Lab, j int) (entries []conntrack.Entry, err error) {
		err = onHost(l, lab.NodeName(j), func() (err error) {
			entries, err = conntrack.Dump(conntrack.Mark{}, isBystanders)
			return err
		})
		return entries, err
	})
	w.must(err)
	for j, entries := range tables {
		for _, v := range visits {
			var notes []string
			for _, e := range entries {
				if v.established() && v.hasPort(e.Original.DstPort) {
					notes = append(notes, fmt.Sprintf("conntrack of n%d: zone %d, ct mark %#x, seen before: %t", j, e.Zone, e.Mark, slices.Contains(v.entryIDs, e.ID())))
					v.entryIDs = append(v.entryIDs, e.ID())
				}
			}
			slices.Sort(notes)
			v.notes = append(v.notes, slices.Compact(notes)...)
		}
	}
}

var portAndFwmark = regexp.MustCompile(`(\d+) \. 0x\w+`)

// noteFwmarks notes which packets have passed each node, and with which fwmarks.
func noteFwmarks(w *world, visits []*visit) {
	sets, err := fromNodes(w, func(l *lab.Lab, j int) (string, error) {
		return l.Exec(lab.NodeName(j), "nft", "list set inet other fwmarks")
	})
	w.must(err)
	for j, set := range sets {
		elements := portAndFwmark.FindAllStringSubmatch(set, -1)
		slices.SortFunc(elements, slices.Compare)
		for _, element := range elements {
			port, err := strconv.ParseUint(element[1], 10, 16)
			w.must(err)
			for _, v := range visits {
				if !v.steered && v.hasPort(uint16(port)) {
					v.note("port and fwmark on n%d: %s", j, element[0])
				}
			}
		}
	}
}
