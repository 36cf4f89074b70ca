package nft

import (
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/netfilter/nft/wire"
)

// StrictReversePath names other programs' chains in family inet that drop a packet unless the route to its source, for its
// fwmark, leaves by the interface where it came in. firewalld has such a rule for IPv6 by default. A selected pod's packets
// cannot pass such a rule: with their fwmark, the route to every address leads into the tunnel, even the route back to the pod.
func StrictReversePath() ([]string, error) {
	var found []string
	err := retryInterrupted(func() error {
		found = nil
		return everyRule(unix.NFPROTO_INET, func(at chainID, expressions string) error {
			if looksUpSourceStrictly(expressions) && drops(expressions) {
				found = append(found, fmt.Sprintf("nftables table inet %s, chain %s", at.table, at.chain))
			}
			return nil
		})
	})
	return slices.Compact(found), err
}

// looksUpSourceStrictly reports whether a rule has the expression "fib saddr . mark . iif".
func looksUpSourceStrictly(expressions string) bool {
	const strict = unix.NFTA_FIB_F_SADDR | unix.NFTA_FIB_F_MARK | unix.NFTA_FIB_F_IIF
	for name, attrs := range expressionsOf(expressions) {
		if name == "fib" && wire.Uint32(attrs[unix.NFTA_FIB_FLAGS])&strict == strict {
			return true
		}
	}
	return false
}
