package hostfirewall

import (
	"context"
	"os"
	"slices"
	"strings"

	"github.com/coreos/go-iptables/iptables"

	"github.com/sallyport/sallyport/internal/inet"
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
func (v variant) program(family inet.Family) string {
	if family == inet.IPv6 {
		return strings.Replace(string(v), "ip", "ip6", 1)
	}
	return string(v)
}

// open returns exec.ErrNotFound if the variant is not installed.
func (v variant) open(ctx context.Context, family inet.Family) (p *iptables.IPTables, err error) {
	protocol := iptables.ProtocolIPv4
	if family == inet.IPv6 {
		protocol = iptables.ProtocolIPv6
	}
	err = subprocess.WithTimeout(ctx, func() (err error) {
		p, err = iptables.New(iptables.IPFamily(protocol), iptables.Path(v.program(family)), iptables.Timeout(lockSeconds))
		return err
	})
	return p, err
}

// save lists all rules of a family, or returns exec.ErrNotFound if the variant is not installed.
func (v variant) save(ctx context.Context, family inet.Family) (string, error) {
	if v == legacy && len(legacyTables(family)) == 0 {
		return "", nil
	}
	return subprocess.Run(ctx, "", v.program(family)+"-save")
}

// legacyTables names the host's tables of iptables-legacy. It reads /proc, because running iptables-legacy would create
// them.
func legacyTables(family inet.Family) []string {
	file := "/proc/thread-self/net/ip_tables_names"
	if family == inet.IPv6 {
		file = "/proc/thread-self/net/ip6_tables_names"
	}
	names, _ := os.ReadFile(file)
	return strings.Fields(string(names))
}

func hasLegacyFilter(family inet.Family) bool { return slices.Contains(legacyTables(family), "filter") }

// LegacyChains names the chains of iptables-legacy at the hook, where the host has any.
func LegacyChains(at netfilter.Hook) (chains []string) {
	for _, family := range inet.Families {
		if hasLegacyFilter(family) {
			chains = append(chains, legacy.program(family)+" table filter, chain "+hookChains[at].chain)
		}
	}
	return chains
}
