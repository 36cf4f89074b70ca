package nft

import (
	"fmt"
	"hash/fnv"
	"io"
	"maps"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/internal/netfilter"
	"github.com/sallyport/sallyport/internal/netfilter/nft/wire"
)

// Digest returns a hash of other programs' rules that a packet of the address family can meet at the hook. Callers compare
// two digests to learn whether the host's firewall has changed. Traffic does not change the hash, and neither does writing
// the same rules again. It leaves out the elements of sets.
func Digest(at netfilter.Hook, family inet.Family) (uint64, error) {
	sum := fnv.New64a()
	for _, f := range []wire.Family{wire.IP(family), wire.Inet} {
		tables, err := withConn(func(c *wire.Conn) (map[string]uint32, error) { return c.Tables(f) })
		if err != nil {
			return 0, fmt.Errorf("list the tables of family %s: %w", f, err)
		}
		for _, table := range slices.Sorted(maps.Keys(tables)) {
			if isOurTable(table) {
				continue
			}
			if err := digestTable(sum, wire.Table{Family: f, Name: table}, at); err != nil {
				return 0, err
			}
		}
	}
	return sum.Sum64(), nil
}

// digestTable writes the table's filter chains at the hook to sum. It reads the rules only if there is such a chain, which spares
// it kube-proxy's large table nat.
func digestTable(sum io.Writer, t wire.Table, hook netfilter.Hook) error {
	chains, err := withConn(func(c *wire.Conn) (map[string]chainShape, error) { return readChains(c, t) })
	if err != nil {
		return fmt.Errorf("list the chains of table %s: %w", t, err)
	}
	maps.DeleteFunc(chains, func(_ string, c chainShape) bool { return c.kind != "filter" || c.hook != hooks[hook].hook })
	if len(chains) == 0 {
		return nil
	}
	rules := map[chainID][]string{}
	err = retryInterrupted(func() error {
		clear(rules)
		return everyRuleIn(t.Family, map[uint16]string{unix.NFTA_RULE_TABLE: t.Name}, func(at chainID, expressions string) error {
			rules[at] = append(rules[at], expressions)
			return nil
		})
	})
	for _, name := range slices.Sorted(maps.Keys(chains)) {
		fmt.Fprint(sum, t, name, chains[name].policy)
		digestChain(sum, chainID{t.Family, t.Name, name}, rules)
	}
	return err
}

// digestChain writes the rules of a chain, and of the chains that it jumps to. It removes each chain from rules, so that none is
// written twice.
func digestChain(sum io.Writer, at chainID, rules map[chainID][]string) {
	own := rules[at]
	delete(rules, at)
	for _, rule := range own {
		for name, attrs := range expressionsOf(rule) {
			if name == "counter" || name == "quota" || name == "last" { // their values change with traffic
				continue
			}
			fmt.Fprint(sum, name, attrs)
			if name == "immediate" {
				verdict := attributesOf(attrs[unix.NFTA_IMMEDIATE_DATA])[unix.NFTA_DATA_VERDICT]
				digestChain(sum, chainID{at.family, at.table, wire.Text(attributesOf(verdict)[unix.NFTA_VERDICT_CHAIN])}, rules)
			}
		}
	}
}
