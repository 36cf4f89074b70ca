package hostfirewall

import (
	"context"
	"os"
	"slices"
	"strings"

	"github.com/coreos/go-iptables/iptables"

	"github.com/sallyport/sallyport/internal/netfilter"
	"github.com/sallyport/sallyport/internal/subprocess"
)

// variant is one of the two rule sets that the kernel has for iptables. A host may have
// rules in both, and packets then meet both.
type variant string

const (
	modern variant = "iptables-nft"
	legacy variant = "iptables-legacy"
)

// lockSeconds is how long a change waits for the xtables lock.
const lockSeconds = 5

// program returns the name of the variant's program for a family.
func (v variant) program(ipv6 bool) string {
	if ipv6 {
		return strings.Replace(string(v), "ip", "ip6", 1)
	}
	return string(v)
}

// open returns exec.ErrNotFound if the variant is not installed.
func (v variant) open(ctx context.Context, ipv6 bool) (p *iptables.IPTables, err error) {
	family := iptables.ProtocolIPv4
	if ipv6 {
		family = iptables.ProtocolIPv6
	}
	err = subprocess.WithTimeout(ctx, func() (err error) {
		p, err = iptables.New(iptables.IPFamily(family), iptables.Path(v.program(ipv6)), iptables.Timeout(lockSeconds))
		return err
	})
	return p, err
}

// save lists all rules of a family, or returns exec.ErrNotFound if the variant is not installed.
func (v variant) save(ctx context.Context, ipv6 bool) (string, error) {
	if v == legacy && len(legacyTables(ipv6)) == 0 {
		return "", nil
	}
	return subprocess.Run(ctx, "", v.program(ipv6)+"-save")
}

// legacyTables names the host's tables of iptables-legacy. It reads /proc, because running iptables-legacy would create
// them.
func legacyTables(ipv6 bool) []string {
	file := "/proc/thread-self/net/ip_tables_names"
	if ipv6 {
		file = "/proc/thread-self/net/ip6_tables_names"
	}
	names, _ := os.ReadFile(file)
	return strings.Fields(string(names))
}

func hasLegacyFilter(ipv6 bool) bool { return slices.Contains(legacyTables(ipv6), "filter") }

// LegacyChains names the chains of iptables-legacy at the hook, where the host has any.
func LegacyChains(at netfilter.Hook) (chains []string) {
	for _, ipv6 := range []bool{false, true} {
		if hasLegacyFilter(ipv6) {
			chains = append(chains, legacy.program(ipv6)+" table filter, chain "+hookChains[at].chain)
		}
	}
	return chains
}
