package hostfirewall

import (
	"errors"
	"fmt"
	"hash/crc32"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"

	"github.com/coreos/go-iptables/iptables"

	"github.com/sallyport/sallyport/netfilter"
	"github.com/sallyport/sallyport/tunnel"
)

// Accepts are the rules that one of our programs adds to the host's own chains where their policy is DROP, as Docker
// and ufw set it. They accept the packets that the program's table has let through. They come after all rules of other
// programs, so a packet that those refuse, for a NetworkPolicy say, stays refused.
type Accepts struct {
	Table  string // the owner of the rules: a host's agent and gateway each have their own
	Tunnel tunnel.Config
	Names  uint16 // port for queries about partners' names, from nodes to the VIP and from pods to their node
}

// commentPrefix begins the comment that marks our rules. It has no character for which iptables would quote it.
const commentPrefix = "--comment sally_"

// rules returns the accept rules by hook. A pod cannot forge a packet that matches them. Only our tables write the
// connection marks, and those do not cross a pod's network namespace. Packets to or from the tunnel's port and pings of
// the VIP are untracked only if our tables have let them through.
func (a Accepts) rules(ipv6 bool, vips []netip.Addr) map[netfilter.Hook][][]string {
	admitted := []string{"-m", "connmark", "!", "--mark", fmt.Sprintf("0/%#x", a.Tunnel.Marks.Mask)}
	untracked := []string{"-m", "conntrack", "--ctstate", "UNTRACKED"}
	ping := func(kind string) []string {
		if ipv6 {
			return []string{"-p", "icmpv6", "--icmpv6-type", kind}
		}
		return []string{"-p", "icmp", "--icmp-type", kind}
	}
	tunnelled := append([]string{"-p", "udp", "--dport", strconv.Itoa(int(a.Tunnel.Port))}, untracked...)
	names := strconv.Itoa(int(a.Names))
	rules := map[netfilter.Hook][][]string{
		netfilter.ForwardFilter: {
			append([]string{"-i", a.Tunnel.Device}, admitted...),
			append([]string{"-o", a.Tunnel.Device}, admitted...),
		},
		netfilter.InputFilter: {
			tunnelled,
			append(ping("echo-request"), untracked...),
			append([]string{"-p", "tcp", "--dport", names}, untracked...),
			{"-p", "udp", "--dport", names, "-m", "conntrack", "--ctorigdstport", "53"},
		},
		netfilter.OutputFilter: {
			tunnelled,
			append(ping("echo-reply"), untracked...),
			append([]string{"-p", "tcp", "--sport", names}, untracked...),
		},
	}
	for _, vip := range vips { // the host's own queries and pings to a VIP are tracked
		to := []string{"-d", netip.PrefixFrom(vip, vip.BitLen()).String()}
		rules[netfilter.OutputFilter] = append(rules[netfilter.OutputFilter],
			slices.Concat(to, []string{"-p", "tcp", "--dport", names}), slices.Concat(to, ping("echo-request")))
	}
	return rules
}

// Keep puts the rules at the end of each chain whose policy is DROP, in both variants of iptables. It removes them from
// the other chains, and from all chains if wanted is false. The host itself may query and ping the given VIPs.
func (a Accepts) Keep(ipv6, wanted bool, vips ...netip.Addr) error {
	var rules map[netfilter.Hook][][]string
	if wanted {
		rules = a.rules(ipv6, vips)
	}
	return eachProgram(ipv6, func(p *iptables.IPTables) error { return keepAll(p, "--comment "+a.Table, rules) })
}

// RemoveAccepts takes away the rules of all our programs.
func RemoveAccepts() error {
	var errs []error
	for _, ipv6 := range []bool{false, true} {
		errs = append(errs, eachProgram(ipv6, func(p *iptables.IPTables) error { return keepAll(p, commentPrefix, nil) }))
	}
	return errors.Join(errs...)
}

// Legacy names the chain of iptables-legacy at the hook, where the host has one.
func Legacy(at netfilter.Hook) []string {
	if !HasLegacy(false) {
		return nil
	}
	return []string{"iptables-legacy table filter, chain " + places[at].chain}
}

// HasLegacy reports whether the host has the filter table of iptables-legacy. It reads /proc, because running
// iptables-legacy would create the table.
func HasLegacy(ipv6 bool) bool {
	names := "/proc/thread-self/net/ip_tables_names"
	if ipv6 {
		names = "/proc/thread-self/net/ip6_tables_names"
	}
	tables, _ := os.ReadFile(names)
	return slices.Contains(strings.Fields(string(tables)), "filter")
}

// eachProgram calls visit for each variant of iptables that is installed and may have rules.
func eachProgram(ipv6 bool, visit func(*iptables.IPTables) error) error {
	family, prefix := iptables.ProtocolIPv4, "ip"
	if ipv6 {
		family, prefix = iptables.ProtocolIPv6, "ip6"
	}
	var errs []error
	for _, v := range []variant{modern, legacy} {
		if v == legacy && !HasLegacy(ipv6) {
			continue
		}
		program := prefix + strings.TrimPrefix(string(v), "ip")
		p, err := iptables.New(iptables.IPFamily(family), iptables.Path(program), iptables.Timeout(lockSeconds))
		if errors.Is(err, exec.ErrNotFound) {
			continue // doctor names the chains that drop
		}
		if err == nil {
			err = visit(p)
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("accept rules of %s: %w", program, err))
		}
	}
	return errors.Join(errs...)
}

// keepAll calls keep for the chain of each hook.
func keepAll(p *iptables.IPTables, mark string, want map[netfilter.Hook][][]string) error {
	var errs []error
	for _, at := range Hooks {
		errs = append(errs, keep(p, places[at].chain, mark, want[at]))
	}
	return errors.Join(errs...)
}

// keep replaces the rules that have the mark with the wanted ones, at the end of the chain. It adds the new rules
// before it deletes the old ones.
func keep(p *iptables.IPTables, chain, mark string, want [][]string) error {
	lines, err := p.List("filter", chain)
	if err != nil {
		return err
	}
	if !slices.Contains(lines, "-P "+chain+" DROP") {
		want = nil
	}
	var old []string
	behind := false // another program's rule comes after one of ours
	for _, line := range lines {
		switch {
		case strings.Contains(line, mark):
			old = append(old, line)
		case len(old) > 0 && !strings.Contains(line, commentPrefix):
			behind = true
		}
	}
	// iptables rewords the rules that it lists, so each has a checksum of our own wording in its comment.
	comment := func(rule []string) string {
		return fmt.Sprintf("%s_%08x", mark, crc32.ChecksumIEEE([]byte(strings.Join(rule, " "))))
	}
	same := func(line string, rule []string) bool { return strings.Contains(line, comment(rule)) }
	if slices.EqualFunc(old, want, same) && !behind {
		return nil
	}
	for _, rule := range want {
		if err := p.Append("filter", chain, slices.Concat(rule, strings.Fields("-m comment "+comment(rule)+" -j ACCEPT"))...); err != nil {
			return err
		}
	}
	for _, line := range old {
		// Delete the rule as it was listed, without "-A CHAIN". iptables deletes the first match, the old rule.
		if err := p.Delete("filter", chain, strings.Fields(line)[2:]...); err != nil {
			return err
		}
	}
	return nil
}
