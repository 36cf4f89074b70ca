package nft

import (
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"
)

// FilterChain reads a chain of iptables-nft's filter table, at a hundredth of the cost of running iptables. It returns
// whether the policy is DROP, and each rule's comment, "" for none. A chain that does not exist drops nothing.
func FilterChain(v6 bool, name string) (drops bool, comments []string, err error) {
	f := ipv4
	if v6 {
		f = ipv6
	}
	chain := slices.Concat(named(unix.NFTA_CHAIN_TABLE, "filter"), named(unix.NFTA_CHAIN_NAME, name))
	errChain := request(unix.NFT_MSG_GETCHAIN, f, 0, chain, func(kind uint16, value string) error {
		drops = drops || kind == unix.NFTA_CHAIN_POLICY && be32(value) != policyAccept
		return nil
	}, func() {})
	rules := slices.Concat(named(unix.NFTA_RULE_TABLE, "filter"), named(unix.NFTA_RULE_CHAIN, name))
	errRules := retryInterrupted(func() error {
		comments = nil
		return request(unix.NFT_MSG_GETRULE, f, unix.NLM_F_DUMP, rules, func(kind uint16, value string) error {
			if kind == unix.NFTA_RULE_EXPRESSIONS {
				comments = append(comments, commentMatch(value))
			}
			return nil
		}, func() {})
	})
	if err := errors.Join(errChain, errRules); err != nil {
		return false, nil, fmt.Errorf("read chain %s filter %s: %w", f, name, err)
	}
	return drops, comments, nil
}

// commentMatch returns the text of the rule's match "comment" (include/uapi/linux/netfilter/xt_comment.h).
func commentMatch(expressions string) (comment string) {
	_ = each(expressions, func(_ uint16, element string) error {
		expression, match := "", ""
		return each(element, func(kind uint16, value string) error {
			if kind == unix.NFTA_EXPR_NAME {
				expression = text(value)
			}
			if kind != unix.NFTA_EXPR_DATA || expression != "match" {
				return nil
			}
			return each(value, func(kind uint16, value string) error {
				switch {
				case kind == unix.NFTA_MATCH_NAME:
					match = text(value)
				case kind == unix.NFTA_MATCH_INFO && match == "comment":
					comment = text(value)
				}
				return nil
			})
		})
	})
	return comment
}
