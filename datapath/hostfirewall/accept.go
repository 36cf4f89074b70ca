package hostfirewall

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"net/netip"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/coreos/go-iptables/iptables"

	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/internal/netfilter"
	"github.com/sallyport/sallyport/internal/netfilter/nft"
	"github.com/sallyport/sallyport/internal/subprocess"
)

// Accepts are the rules that an agent or gateway adds to the host's iptables chains whose policy is DROP, as Docker and ufw set
// it. They accept the packets that Sallyport's own nftables table has let through. They come after all rules of other software,
// so a packet that those drop, for a NetworkPolicy say, stays dropped.
type Accepts struct {
	Table         string // the agent's or the gateway's nftables table; its name begins each rule's comment
	Tunnel        tunnel.Config
	HolderAPIPort uint16   // the holder's TCP port for agents
	Inlets        []string // beside Cilium, the devices by which BPF programs hand packets to netfilter
}

// commentPrefix begins the comment that marks our rules. It has no character for which iptables would quote it.
const commentPrefix = "--comment sally_"

// rules returns the accept rules by hook. A pod cannot forge a packet that matches them. Most of them recognize the packets that
// our nftables tables have let through by one of two signs:
//   - A forwarded connection has our bits in its ct mark. Only our tables write those, and a mark that a pod sets does not leave
//     its network namespace.
//   - A tunnel packet, a ping of a VIP, or a packet of the holder's TCP port is untracked, because our tables have made it so.
func (a Accepts) rules(family inet.Family, vips []netip.Addr) map[netfilter.Hook][][]string {
	admitted := []string{"-m", "connmark", "!", "--mark", fmt.Sprintf("0/%#x", a.Tunnel.Marks.Mask)}
	untracked := []string{"-m", "conntrack", "--ctstate", "UNTRACKED"}
	ping := func(kind string) []string {
		if family == inet.IPv6 {
			return []string{"-p", "icmpv6", "--icmpv6-type", kind}
		}
		return []string{"-p", "icmp", "--icmp-type", kind}
	}
	tunnelled := append([]string{"-p", "udp", "--dport", strconv.Itoa(int(a.Tunnel.Port))}, untracked...)
	apiPort := strconv.Itoa(int(a.HolderAPIPort))
	rules := map[netfilter.Hook][][]string{
		netfilter.ForwardFilter: {
			append([]string{"-i", a.Tunnel.Device}, admitted...),
			append([]string{"-o", a.Tunnel.Device}, admitted...),
		},
		netfilter.InputFilter: {
			tunnelled,
			append(ping("echo-request"), untracked...),
			append([]string{"-p", "tcp", "--dport", apiPort}, untracked...),
		},
		netfilter.OutputFilter: {
			tunnelled,
			append(ping("echo-reply"), untracked...),
			append([]string{"-p", "tcp", "--sport", apiPort}, untracked...),
		},
	}
	for _, inlet := range a.Inlets {
		rules[netfilter.ForwardFilter] = append(rules[netfilter.ForwardFilter], []string{"-i", inlet})
	}
	for _, vip := range vips { // the host's own queries and pings to a VIP are tracked
		to := []string{"-d", netip.PrefixFrom(vip, vip.BitLen()).String()}
		rules[netfilter.OutputFilter] = append(rules[netfilter.OutputFilter],
			slices.Concat(to, []string{"-p", "tcp", "--dport", apiPort}), slices.Concat(to, ping("echo-request")))
	}
	return rules
}

// Keep puts the rules at the end of each chain whose policy is DROP, in iptables-nft and iptables-legacy. It removes them from
// the other chains, and from all chains if wanted is false. vips are the VIPs that the host itself may query and ping.
func (a Accepts) Keep(ctx context.Context, family inet.Family, wanted bool, vips ...netip.Addr) error {
	var rules map[netfilter.Hook][][]string
	if wanted {
		rules = a.rules(family, vips)
	}
	return syncRules(ctx, family, "--comment "+a.Table, rules)
}

// Pending returns the chains that lack some of the rules.
func (a Accepts) Pending(ctx context.Context, family inet.Family, vips ...netip.Addr) []netfilter.Pending {
	return pending(ctx, family, "--comment "+a.Table, a.rules(family, vips))
}

// RemoveAccepts removes the rules of both the agent and the gateway.
func RemoveAccepts() error {
	ctx := context.Background()
	return errors.Join(syncRules(ctx, inet.IPv4, commentPrefix, nil), syncRules(ctx, inet.IPv6, commentPrefix, nil))
}

// A change replaces our rules in one chain of one variant of iptables.
type change struct {
	program *iptables.IPTables
	name    string // of the program
	chain   string
	add     [][]string
	remove  []string // lines of the chain's listing
}

// syncRules replaces the rules whose iptables comment begins with tag by the wanted ones, at the end of each chain.
func syncRules(ctx context.Context, family inet.Family, tag string, want map[netfilter.Hook][][]string) error {
	return compare(ctx, family, tag, want, func(c change) error { return c.apply(ctx, tag) })
}

func pending(ctx context.Context, family inet.Family, tag string, want map[netfilter.Hook][][]string) (found []netfilter.Pending) {
	_ = compare(ctx, family, tag, want, func(c change) error { // Keep reports a failure to list
		if len(c.add) > len(c.remove) {
			chain := "chain " + c.chain + " of " + c.name
			found = append(found, netfilter.Pending{Object: chain, Text: "lacks some of Sallyport's accept rules"})
		}
		return nil
	})
	return found
}

// compare works out how the chains FORWARD, INPUT and OUTPUT differ from want, and calls do with each change, which may be empty.
// It looks at both variants of iptables, iptables-nft (modern) and iptables-legacy. It skips a variant that is not installed,
// and legacy if the kernel has no such filter table.
func compare(ctx context.Context, family inet.Family, tag string, want map[netfilter.Hook][][]string, do func(change) error) error {
	var errs []error
	for _, v := range []variant{modern, legacy} {
		if v == legacy && !hasLegacyFilter(family) {
			continue
		}
		open := sync.OnceValues(func() (*iptables.IPTables, error) { return v.open(ctx, family) })
		for _, at := range Hooks {
			chain := hookChains[at].chain
			if v == modern && alreadyInSync(family, chain, tag, want[at]) {
				continue
			}
			p, err := open()
			if errors.Is(err, exec.ErrNotFound) {
				break // this variant is not installed; `sallyport doctor` reports the chains that drop our packets
			}
			var lines []string
			if err == nil {
				err = subprocess.WithTimeout(ctx, func() (err error) {
					lines, err = p.List("filter", chain)
					return err
				})
			}
			if err == nil {
				add, remove := changes(slices.Contains(lines, "-P "+chain+" DROP"), lines, tag, want[at])
				err = do(change{p, v.program(family), chain, add, remove})
			}
			if err != nil && want != nil && strings.Contains(err.Error(), "is incompatible") {
				// iptables cannot list a chain that has rules written with nft. Those may well accept our packets. If they do
				// not, the counters in our nftables table reveal the drops (see Counting).
				continue
			}
			if err != nil {
				errs = append(errs, fmt.Errorf("accept rules of %s in %s: %w", v.program(family), chain, err))
			}
		}
	}
	return errors.Join(errs...)
}

// alreadyInSync asks the kernel whether syncRules would leave a chain of iptables-nft as it is.
func alreadyInSync(family inet.Family, chain, tag string, want [][]string) bool {
	drops, rules, err := nft.FilterChain(family, chain)
	for i, comment := range rules {
		rules[i] = "--comment " + comment
	}
	add, remove := changes(drops, rules, tag, want)
	return err == nil && len(add)+len(remove) == 0
}

// apply adds the new rules before it deletes the old ones.
func (c change) apply(ctx context.Context, tag string) error {
	for _, rule := range c.add {
		rule = slices.Concat(rule, strings.Fields("-m comment "+comment(tag, rule)+" -j ACCEPT"))
		if err := subprocess.WithTimeout(ctx, func() error { return c.program.Append("filter", c.chain, rule...) }); err != nil {
			return err
		}
	}
	for _, line := range c.remove {
		// Delete the rule as it was listed, without "-A CHAIN". If an equal rule has just been added, iptables deletes the first
		// match, which is the old one.
		deleteRule := func() error { return c.program.Delete("filter", c.chain, strings.Fields(line)[2:]...) }
		if err := subprocess.WithTimeout(ctx, deleteRule); err != nil {
			return err
		}
	}
	return nil
}

// changes returns the rules to add to a chain and the lines of its listing to remove. Only a chain that drops needs any
// rules.
func changes(drops bool, lines []string, tag string, want [][]string) (add [][]string, remove []string) {
	if !drops {
		want = nil
	}
	var old []string
	notLast := false // another program's rule comes after one of ours
	for _, line := range lines {
		switch {
		case strings.Contains(line, tag):
			old = append(old, line)
		case len(old) > 0 && !strings.Contains(line, commentPrefix):
			notLast = true
		}
	}
	same := func(line string, rule []string) bool { return strings.Contains(line, comment(tag, rule)) }
	if slices.EqualFunc(old, want, same) && !notLast {
		return nil, nil
	}
	return want, old
}

// comment returns the iptables comment that identifies a rule. It has a checksum of the rule as we write it, because iptables
// rewords the rules that it lists.
func comment(tag string, rule []string) string {
	return fmt.Sprintf("%s_%08x", tag, crc32.ChecksumIEEE([]byte(strings.Join(rule, " "))))
}
