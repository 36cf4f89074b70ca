package nft

import (
	"errors"
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/internal/netfilter/nft/wire"
)

// IPTablesFilter is the table of iptables-nft that has Sallyport's accept rules for the host's firewall.
const IPTablesFilter = "filter"

// FilterChain reads a chain of iptables-nft's filter table, at a hundredth of the cost of running iptables. It returns
// whether the policy is DROP, and each rule's comment, "" for none. A chain that does not exist drops nothing.
func FilterChain(family inet.Family, name string) (drops bool, comments []string, err error) {
	f := wire.IP(family)
	// ask calls its first function with each attribute of the reply, and the second, unused here, at the end of each object.
	chain := map[uint16]string{unix.NFTA_CHAIN_TABLE: IPTablesFilter, unix.NFTA_CHAIN_NAME: name}
	errChain := ask(wire.Query{Message: unix.NFT_MSG_GETCHAIN, Family: f, Names: chain, One: true}, func(kind uint16, value string) error {
		drops = drops || kind == unix.NFTA_CHAIN_POLICY && wire.Uint32(value) != policyAccept
		return nil
	}, func() {})
	rules := map[uint16]string{unix.NFTA_RULE_TABLE: IPTablesFilter, unix.NFTA_RULE_CHAIN: name}
	errRules := retryInterrupted(func() error {
		comments = nil
		return ask(wire.Query{Message: unix.NFT_MSG_GETRULE, Family: f, Names: rules}, func(kind uint16, value string) error {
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
	for name, attrs := range expressionsOf(expressions) {
		if name == "match" && wire.Text(attrs[unix.NFTA_MATCH_NAME]) == "comment" {
			comment = wire.Text(attrs[unix.NFTA_MATCH_INFO])
		}
	}
	return comment
}
