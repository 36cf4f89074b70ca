package nft

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/netfilter"
	"github.com/sallyport/sallyport/internal/netfilter/nft/wire"
	"github.com/sallyport/sallyport/internal/netlink/listwatch"
)

// This file inspects the nftables rules of other software, such as a CNI, kube-proxy or a firewall, to find those that
// interfere with Sallyport's.

// families are the table families whose rules a pod's packet can meet.
var families = []family{ipv4, ipv6, wire.Inet, wire.Bridge, wire.Netdev}

// ForeignWrites returns the mark bits and conntrack zones that other programs' rules write, chain by chain, including the
// rules of iptables-nft. It decodes the kernel's expressions, because nft's listing of them changes with its version.
// notOurs is explained at netfilter.MarkWrite.Add.
func ForeignWrites(notOurs uint32) ([]netfilter.Writes, error) {
	var list []netfilter.Writes
	for _, f := range families {
		var found map[chainID]ruleEffect
		var callers netfilter.Callers[chainID]
		err := retryInterrupted(func() error {
			found = map[chainID]ruleEffect{}
			callers = netfilter.Callers[chainID]{}
			return everyRule(f, func(at chainID, expressions string) error {
				if isOurTable(at.table) {
					return nil
				}
				rule := effectOf(expressions, notOurs)
				if rule.jumpsTo != "" {
					to := chainID{f, at.table, rule.jumpsTo}
					callers[to] = append(callers[to], at)
				}
				if rule.mark.Changes != 0 || !rule.IsEmpty() {
					chain := found[at]
					chain.mark.Add(rule.mark, notOurs)
					chain.ConnMark |= rule.ConnMark
					chain.SuppressesNewEvents = chain.SuppressesNewEvents || rule.SuppressesNewEvents
					chain.Zones = append(chain.Zones, rule.Zones...)
					found[at] = chain
				}
				return nil
			})
		})
		if err != nil {
			return nil, err
		}
		for at, chain := range found {
			chain.Where = fmt.Sprintf("nftables table %s %s, chain %s", f, at.table, at.chain)
			chain.Mark = chain.mark.Changes
			if chain.Mark != chain.mark.MaySet && callers.OnlyBelow(at, mayClearMark) {
				chain.Mark = chain.mark.MaySet
			}
			if !chain.IsEmpty() {
				list = append(list, chain.Writes)
			}
		}
	}
	slices.SortFunc(list, func(a, b netfilter.Writes) int { return cmp.Compare(a.Where, b.Where) })
	return list, nil
}

// mayClearMark reports whether the chain is a base chain that can safely clear Sallyport's bits of the fwmark:
//   - A NAT chain in prerouting after Sallyport's. A packet that has those bits has got its NAT from one of Sallyport's chains,
//     and the kernel then skips the later NAT chains.
//   - A raw chain in output. No pod's packet passes it, and Sallyport marks the host's own packets later.
func mayClearMark(at chainID) bool {
	// After an error the result is false, so that the chain is reported.
	chains, _ := withConn(func(c *wire.Conn) (map[string]chainShape, error) {
		return readChains(c, wire.Table{Family: at.family, Name: at.table}, at.chain)
	})
	shape := chains[at.chain]
	nat, raw := hooks[netfilter.PreroutingNAT], hooks[netfilter.OutputRaw]
	isAfterNAT := shape.kind == nat.kind && shape.hook == nat.hook && shape.priority > nat.priority
	isBeforeRaw := shape.kind == raw.kind && shape.hook == raw.hook && shape.priority <= raw.priority
	return isAfterNAT || isBeforeRaw
}

// chainID identifies a chain.
type chainID struct {
	family       family
	table, chain string
}

// retryInterrupted calls read, and calls it again if a change of the rules interrupted the dump.
func retryInterrupted(read func() error) error {
	_, err := listwatch.RetryDump(func() (struct{}, error) { return struct{}{}, read() })
	return err
}

// everyRule calls visit with the raw expressions of every rule of a family, whichever program made it.
func everyRule(f family, visit func(at chainID, expressions string) error) error {
	return everyRuleIn(f, nil, visit)
}

// everyRuleIn is like everyRule, for the rules that match a filter of netlink attributes, such as NFTA_RULE_TABLE.
func everyRuleIn(f family, names map[uint16]string, visit func(at chainID, expressions string) error) error {
	at, expressions := chainID{family: f}, ""
	var visitErr error
	err := ask(wire.Query{Message: unix.NFT_MSG_GETRULE, Family: f, Names: names}, func(kind uint16, value string) error {
		switch kind {
		case unix.NFTA_RULE_TABLE:
			at.table = wire.Text(value)
		case unix.NFTA_RULE_CHAIN:
			at.chain = wire.Text(value)
		case unix.NFTA_RULE_EXPRESSIONS:
			expressions = value
		}
		return visitErr
	}, func() {
		if visitErr == nil {
			visitErr = visit(at, expressions)
		}
		at, expressions = chainID{family: f}, ""
	})
	if err := cmp.Or(err, visitErr); err != nil {
		return fmt.Errorf("read the rules of family %s: %w", f, err)
	}
	return nil
}

// isOurTable reports whether the table is one of Sallyport's.
func isOurTable(table string) bool { return strings.HasPrefix(table, "sally") }

// ruleEffect is what a rule writes.
type ruleEffect struct {
	netfilter.Writes // without Where and Mark
	mark             netfilter.MarkWrite
	jumpsTo          string // the chain of a jump or goto
}

// eventNew is the bit of IPCT_NEW in a mask of conntrack events.
const eventNew = 1

// register models an nftables register while a rule is analysed: which mark it was loaded from, and which bits may have
// changed since.
type register struct {
	of      string // "meta" or "ct": the mark that was loaded; "" for anything else
	changed uint32
	zero    uint32 // the bits that are certainly 0
	one     uint32 // the bits that are certainly 1
	value   string // the constant that an immediate expression has loaded
}

// changedBits returns which bits of a mark can change if the register is written to that mark. The argument is "meta" for the
// fwmark, or "ct" for the ct mark.
func (r register) changedBits(of string) uint32 {
	if r.of != of {
		return allBits
	}
	return r.changed
}

const allBits = ^uint32(0)

// effectOf finds what one rule writes, by tracking the changed bits of each register through its expressions. An unknown
// expression counts as changing all bits: reporting a harmless chain is better than missing a harmful one.
func effectOf(expressions string, notOurs uint32) (e ruleEffect) {
	regs := map[uint32]register{}
	for name, attrs := range expressionsOf(expressions) {
		e.mark.Add(e.expression(name, attrs, regs), notOurs)
	}
	return e
}

// expression returns what one expression writes to the fwmark. It adds its other writes to e, and updates the registers.
func (e *ruleEffect) expression(name string, attrs attributes, regs map[uint32]register) (fwmark netfilter.MarkWrite) {
	num := func(kind uint16) uint32 { return wire.Uint32(attrs[kind]) }
	isFwmark := name == "meta" && num(unix.NFTA_META_KEY) == unix.NFT_META_MARK
	isCtMark := name == "ct" && num(unix.NFTA_CT_KEY) == unix.NFT_CT_MARK
	mark := isFwmark || isCtMark
	// load records that the expression fills its destination register: with a mark, or with something unknown.
	load := func(dreg uint16) {
		regs[num(dreg)] = register{}
		if mark {
			regs[num(dreg)] = register{of: name}
		}
	}
	switch name {
	case "cmp", "counter", "match", "limit", "log", "range": // these write no register and no mark
	case "meta":
		switch _, set := attrs[unix.NFTA_META_SREG]; {
		case !set:
			load(unix.NFTA_META_DREG)
		case mark:
			r := regs[num(unix.NFTA_META_SREG)]
			return netfilter.MarkWrite{Changes: r.changedBits(name), MaySet: r.changedBits(name) &^ r.zero, Sets: r.one}
		}
	case "ct":
		switch _, set := attrs[unix.NFTA_CT_SREG]; {
		case !set:
			load(unix.NFTA_CT_DREG)
		case mark:
			e.ConnMark |= regs[num(unix.NFTA_CT_SREG)].changedBits(name)
		case num(unix.NFTA_CT_KEY) == unix.NFT_CT_EVENTMASK:
			v := regs[num(unix.NFTA_CT_SREG)].value
			e.SuppressesNewEvents = len(v) != 4 || native32(v)&eventNew == 0
		case num(unix.NFTA_CT_KEY) == unix.NFT_CT_ZONE:
			if v := regs[num(unix.NFTA_CT_SREG)].value; len(v) >= 2 {
				e.Zones = append(e.Zones, binary.NativeEndian.Uint16([]byte(v)))
			}
		}
	case "immediate":
		r := register{value: dataValue(attrs[unix.NFTA_IMMEDIATE_DATA])}
		if len(r.value) == 4 {
			r.one = native32(r.value)
			r.zero = ^r.one
		}
		regs[num(unix.NFTA_IMMEDIATE_DREG)] = r
		verdict := attributesOf(attrs[unix.NFTA_IMMEDIATE_DATA])[unix.NFTA_DATA_VERDICT]
		e.jumpsTo = wire.Text(attributesOf(verdict)[unix.NFTA_VERDICT_CHAIN])
	case "bitwise":
		r := regs[num(unix.NFTA_BITWISE_SREG)]
		mask, xor := dataValue(attrs[unix.NFTA_BITWISE_MASK]), dataValue(attrs[unix.NFTA_BITWISE_XOR])
		// The result is register & mask ^ xor. A bit may change if the mask clears it or xor flips it.
		if len(mask) == 4 && len(xor) == 4 {
			r.changed = r.changed&native32(mask) | ^native32(mask) | native32(xor)
			known, value := r.zero|r.one|^native32(mask), r.one&native32(mask)^native32(xor)
			r.zero = known &^ value
			r.one = known & value
		} else { // a shift, or two registers
			r = register{}
		}
		regs[num(unix.NFTA_BITWISE_DREG)] = r
	case "target":
		return e.target(wire.Text(attrs[unix.NFTA_TARGET_NAME]), num(unix.NFTA_TARGET_REV), attrs[unix.NFTA_TARGET_INFO])
	default:
		clear(regs)
	}
	return fwmark
}

// target is like expression, for an iptables target. info is its struct from include/uapi/linux/netfilter/xt_*.h.
func (e *ruleEffect) target(name string, revision uint32, info string) (fwmark netfilter.MarkWrite) {
	// word returns the ith 32-bit field of info.
	word := func(i int) uint32 {
		if len(info) < 4*i+4 {
			return 0
		}
		return native32(info[4*i : 4*i+4])
	}
	const set = 0 // XT_CONNMARK_SET
	// modeOffset is the offset of the field mode in xt_connmark_tginfo1, or in tginfo2, which has two shift fields before it.
	modeOffset := 12
	if revision > 1 {
		modeOffset = 14 // tginfo2
	}
	switch {
	case name == "MARK": // the words are mark and mask
		return netfilter.XMark(word(0), word(1))
	// The words are mark_mask and mark_value. The packet goes to a local socket, so the bits that the mask clears do not
	// matter.
	case name == "TPROXY":
		return netfilter.XMark(word(1), word(0)&word(1))
	case name == "CONNMARK" && len(info) > modeOffset && info[modeOffset] == set: // the words are ctmark, ctmask and nfmask
		e.ConnMark |= word(0) | word(1)
	case name == "CONNMARK": // --save-mark or --restore-mark
		return netfilter.AnyValue(word(1) | word(2))
	case name == "CT" && len(info) >= 4: // 16 bits of flags, 16 bits of zone, then the word ct_events
		e.SuppressesNewEvents = word(1) != 0 && word(1)&eventNew == 0
		if zone := binary.NativeEndian.Uint16([]byte(info[2:4])); zone != 0 {
			e.Zones = append(e.Zones, zone)
		}
	}
	return fwmark
}

func dataValue(data string) string { return attributesOf(data)[unix.NFTA_DATA_VALUE] }

func native32(v string) uint32 { return binary.NativeEndian.Uint32([]byte(v)) }

// foreignChains lists the chains of other programs for which describe returns a text, each with that text.
//
// describe is told whether matches accepts any rule of the chain's table, because a base chain may jump to any other chain there.
func foreignChains(matches func(expressions string) bool, describe func(c chainShape, anyRuleMatches bool) string) ([]string, error) {
	var found []string
	for _, f := range []family{ipv4, ipv6, wire.Inet} {
		anyRuleMatches := map[string]bool{} // by table
		err := retryInterrupted(func() error {
			clear(anyRuleMatches)
			return everyRule(f, func(at chainID, expressions string) error {
				if !anyRuleMatches[at.table] && matches(expressions) {
					anyRuleMatches[at.table] = true
				}
				return nil
			})
		})
		if err != nil {
			return nil, err
		}
		tables, err := withConn(func(c *wire.Conn) (map[string]uint32, error) { return c.Tables(f) })
		if err != nil {
			return nil, fmt.Errorf("list the tables of family %s: %w", f, err)
		}
		for table := range tables {
			chains, err := withConn(func(c *wire.Conn) (map[string]chainShape, error) {
				return readChains(c, wire.Table{Family: f, Name: table})
			})
			if err != nil {
				return nil, fmt.Errorf("list the chains of table %s %s: %w", f, table, err)
			}
			for chain, c := range chains {
				if word := describe(c, anyRuleMatches[table]); word != "" && !isOurTable(table) {
					found = append(found, fmt.Sprintf("nftables table %s %s, chain %s, %s", f, table, chain, word))
				}
			}
		}
	}
	slices.Sort(found)
	return found, nil
}
