package nft

import (
	"net/netip"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/netfilter/nft/wire"
)

// BlockedAddrs returns the addresses that packets from the device cannot reach because of a prerouting rule of the form
// "daddr ADDRESS iifname != BRIDGE drop". Docker 28.2 and later write one for each container. It runs before conntrack,
// so it drops replies too.
func BlockedAddrs(device string) (map[netip.Addr]bool, error) {
	type acceptRule struct {
		at chainID
		to netip.Addr
	}
	blocked := map[netip.Addr]bool{}
	for _, f := range []family{ipv4, ipv6} {
		err := retryInterrupted(func() error {
			// accepted has the rules seen so far that accept packets from the device, by chain and destination address. A rule
			// without an address accepts all destinations.
			accepted := map[acceptRule]bool{}
			return everyRule(f, func(at chainID, expressions string) error {
				if !strings.HasSuffix(at.chain, "PREROUTING") {
					return nil
				}
				switch r := accessRuleOf(f, expressions); {
				case r.in == device && r.verdict == verdictAccept:
					accepted[acceptRule{at, r.to}] = true
				case accepted[acceptRule{at, r.to}] || accepted[acceptRule{at: at}]: // an earlier rule has accepted these packets
				case r.to.IsValid() && r.notIn != "" && r.notIn != device && r.verdict == verdictDrop:
					blocked[r.to] = true
				}
				return nil
			})
		})
		if err != nil {
			return nil, err
		}
	}
	return blocked, nil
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
