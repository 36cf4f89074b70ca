package nft

import (
	"strings"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/netlink"
	"github.com/sallyport/sallyport/netfilter"
	"github.com/sallyport/sallyport/netfilter/nft/wire"
)

// Droppers names other programs' chains at the given hook that may drop packets: those with a drop policy, and those
// whose table has a rule that drops or rejects.
func Droppers(at netfilter.Hook) ([]string, error) {
	table := func(p place) place { return place{p.family, p.table, ""} }
	return chainsOfOthers(table, drops, func(c chainShape, has bool) string {
		switch {
		case c.kind == "" || c.hook != hooks[at].hook:
		case c.policy != policyAccept:
			return "policy drop"
		case has:
			return "policy accept"
		}
		return ""
	})
}

// drops reports whether the rule drops or rejects: by a verdict, by nft's reject, or by iptables' REJECT target.
func drops(expressions string) bool {
	found := false
	_ = netlink.Attributes(expressions, func(_ uint16, element string) error {
		name := ""
		return netlink.Attributes(element, func(kind uint16, value string) error {
			switch kind {
			case unix.NFTA_EXPR_NAME:
				name = wire.Text(value)
				found = found || name == "reject"
			case unix.NFTA_EXPR_DATA:
				found = found || name == "target" && strings.Contains(value, "REJECT") || name == "immediate" && verdictOf(value) == verdictDrop
			}
			return nil
		})
	})
	return found
}

const verdictDrop = "\x00\x00\x00\x00" // NF_DROP

// verdictOf returns the code of the verdict that an immediate expression loads, or "" if it loads something else.
func verdictOf(immediate string) (code string) {
	_ = netlink.Attributes(immediate, func(kind uint16, value string) error {
		if kind != unix.NFTA_IMMEDIATE_DATA {
			return nil
		}
		return netlink.Attributes(value, func(kind uint16, value string) error {
			if kind != unix.NFTA_DATA_VERDICT {
				return nil
			}
			return netlink.Attributes(value, func(kind uint16, value string) error {
				if kind == unix.NFTA_VERDICT_CODE {
					code = value
				}
				return nil
			})
		})
	})
	return code
}
