package hostfirewall

import (
	"fmt"
	"slices"

	"github.com/google/nftables"

	"github.com/sallyport/sallyport/netfilter"
)

// Drops reports whether accept rules may be needed: either one of iptables' chains has the policy DROP, or the host
// uses iptables-legacy, whose policies can only be read by running it.
func Drops(ipv6 bool) (bool, error) {
	if HasLegacy(ipv6) {
		return true, nil
	}
	family := nftables.TableFamilyIPv4
	if ipv6 {
		family = nftables.TableFamilyIPv6
	}
	kernel, err := nftables.New()
	if err != nil {
		return false, fmt.Errorf("read the host's chains: %w", err)
	}
	chains, err := kernel.ListChainsOfTableFamily(family)
	if err != nil {
		return false, fmt.Errorf("read the host's chains: %w", err)
	}
	return slices.ContainsFunc(chains, func(c *nftables.Chain) bool {
		ofIPTables := slices.ContainsFunc(Hooks, func(at netfilter.Hook) bool { return places[at].chain == c.Name })
		return c.Table.Name == "filter" && ofIPTables && c.Policy != nil && *c.Policy == nftables.ChainPolicyDrop
	}), nil
}
