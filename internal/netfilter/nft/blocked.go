package nft

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/netfilter/nft/wire"
)

// BlockedAddrs returns the addresses that packets from the device cannot reach because of a prerouting rule of the form
// "daddr ADDRESS iifname != BRIDGE drop". Docker 28.2 and later write one for each container. It runs before conntrack,
// so it drops replies too.
func BlockedAddrs(device string) (map[netip.Addr]bool, error) {
	blocked := map[netip.Addr]bool{}
	for _, f := range []family{ipv4, ipv6} {
		// The kernel's time for a dump of all rules grows with the square of their number, so only these chains are read.
		chains, err := withConn(func(c *wire.Conn) (chains []chainID, err error) {
			err = eachChain(c, wire.Query{Message: unix.NFT_MSG_GETCHAIN, Family: f}, func(table, name string, _ chainShape) {
				if strings.HasSuffix(name, "PREROUTING") {
					chains = append(chains, chainID{f, table, name})
				}
			})
			return chains, err
		})
		if err != nil && !errors.Is(err, wire.ErrNoNFTables) {
			return nil, fmt.Errorf("list the chains of family %s: %w", f, err)
		}
		for _, at := range chains {
			if err := addBlocked(blocked, at, device); err != nil {
				return nil, err
			}
		}
	}
	return blocked, nil
}

// addBlocked adds the addresses that one chain blocks.
func addBlocked(blocked map[netip.Addr]bool, at chainID, device string) error {
	// accepted has the destinations of the rules so far that accept packets from the device. The zero Addr means all.
	accepted := map[netip.Addr]bool{}
	chain := map[uint16]string{unix.NFTA_RULE_TABLE: at.table, unix.NFTA_RULE_CHAIN: at.chain}
	return everyRuleIn(at.family, chain, func(_ chainID, expressions string) error {
		r := accessRuleOf(at.family, expressions)
		isFromOtherDevice := r.notIn != "" && r.notIn != device
		switch {
		case r.in == device && r.verdict == verdictAccept:
			accepted[r.to] = true
		case accepted[r.to] || accepted[netip.Addr{}]: // an earlier rule has accepted these packets
		case r.to.IsValid() && isFromOtherDevice && r.verdict == verdictDrop:
			blocked[r.to] = true
		}
		return nil
	})
}

const verdictAccept = "\x00\x00\x00\x01" // NF_ACCEPT

// accessRule is a rule that matches at most one destination address and one input interface.
type accessRule struct {
	to        netip.Addr
	in, notIn string // iifname == in, and iifname != notIn; "": no such match
	verdict   string
}

// destinationOffsets has the position of the destination address in each family's header.
var destinationOffsets = map[family]uint32{ipv4: 16, ipv6: 24}

// accessRuleOf decodes a rule's netlink expressions. It returns the zero accessRule for a rule that has any other match.
func accessRuleOf(f family, expressions string) (r accessRule) {
	var loaded string
	for name, attrs := range expressionsOf(expressions) {
		is := func(kind uint16, value uint32) bool { return wire.Uint32(attrs[kind]) == value }
		switch {
		case name == "counter":
		case name == "immediate":
			r.verdict = verdictOf(attrs)
		case name == "meta" && is(unix.NFTA_META_KEY, unix.NFT_META_IIFNAME),
			name == "payload" && is(unix.NFTA_PAYLOAD_BASE, unix.NFT_PAYLOAD_NETWORK_HEADER) && is(unix.NFTA_PAYLOAD_OFFSET, destinationOffsets[f]):
			loaded = name
		// A cmp is recorded in r. Any other expression, or a cmp that r cannot express, makes it another kind of rule.
		case name != "cmp" || !r.compare(loaded, is(unix.NFTA_CMP_OP, unix.NFT_CMP_EQ), dataValue(attrs[unix.NFTA_CMP_DATA])):
			return accessRule{}
		}
	}
	return r
}

// compare records a cmp expression in r, and reports whether r can express it. loaded names the expression that has read the
// compared value: "payload" for the destination address, or "meta" for the input interface.
func (r *accessRule) compare(loaded string, equal bool, value string) bool {
	switch {
	case loaded == "payload":
		r.to, _ = netip.AddrFromSlice([]byte(value))
		return equal
	case equal:
		r.in = wire.Text(value)
	default:
		r.notIn = wire.Text(value)
	}
	return true
}
