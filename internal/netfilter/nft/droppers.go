package nft

import (
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/netfilter"
	"github.com/sallyport/sallyport/internal/netfilter/nft/wire"
)

// DroppingChains lists other software's base chains at the given hook that may drop packets: those with a drop policy, and
// those whose table has a rule that drops or rejects. Each item names the chain and its policy.
func DroppingChains(at netfilter.Hook) ([]string, error) {
	return foreignChains(drops, func(c chainShape, tableDrops bool) string {
		switch {
		case c.kind == "" || c.hook != hooks[at].hook: // no base chain, or one at another hook
		case c.policy != policyAccept:
			return "policy drop"
		case tableDrops:
			return "policy accept"
		}
		return ""
	})
}

// drops reports whether a rule, given as the netlink encoding of its expressions, drops or rejects: by a verdict, by nft's
// reject, or by iptables' REJECT target.
func drops(expressions string) bool {
	for name, attrs := range expressionsOf(expressions) {
		switch {
		case name == "reject",
			name == "target" && wire.Text(attrs[unix.NFTA_TARGET_NAME]) == "REJECT",
			name == "immediate" && verdictOf(attrs) == verdictDrop:
			return true
		}
	}
	return false
}

const verdictDrop = "\x00\x00\x00\x00" // NF_DROP

// verdictOf returns the code of the verdict that an immediate expression loads, or "" if it loads something else.
func verdictOf(immediate attributes) string {
	verdict := attributesOf(immediate[unix.NFTA_IMMEDIATE_DATA])[unix.NFTA_DATA_VERDICT]
	return attributesOf(verdict)[unix.NFTA_VERDICT_CODE]
}
