package nft

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/netfilter"
	"github.com/sallyport/sallyport/internal/netfilter/nft/wire"
)

// feature is a kernel capability that Sallyport's rules need, with a trial rule that tests for it. A kernel may lack it
// because of its version or its build options.
type feature struct {
	option string // the kernel option to report if the trial fails
	// rare is set if only some configurations need the feature. It is then tried only after a table was refused.
	rare bool
	// basis is the option of the feature that this one depends on. If that is missing, this one is not reported.
	basis string
	hook  netfilter.Hook
	rule  wire.Statement
}

func trialTable(f family) wire.Table { return wire.Table{Family: f, Name: "sally_try"} }

const (
	trialCounter, trialMap = "counter", "map"

	optionCT, optionNAT = "CONFIG_NFT_CT", "CONFIG_NFT_NAT"
	optionCounter       = "CONFIG_NFT_COUNTER and CONFIG_NFT_OBJREF"
	optionRanges        = "sets of ranges of several fields (Linux 5.6)"
)

// features returns the features of a family. The first is the basis of all others.
func features(f family) []feature {
	suffix, addr := "_IPV4", netip.MustParseAddr("192.0.2.1")
	if f == ipv6 {
		suffix, addr = "_IPV6", netip.MustParseAddr("2001:db8::1")
	}
	const filter, nat = netfilter.ForwardFilter, netfilter.PostroutingNAT // the hooks of the trial rules
	tables := "CONFIG_NF_TABLES" + suffix
	return []feature{ // option, rare, basis, hook, rule
		{tables, false, "", filter, wire.Return},
		// This rule looks a packet up in a map like those of real tables, whose key is a number and a range of addresses.
		{optionRanges, false, tables, filter, (&wantedTable{family: f}).set(trialMap, hostVerdict).Goto(wire.Priority, f.Dst())},
		{optionCounter, false, tables, filter, wire.Count(trialCounter)},
		{optionCT, false, tables, filter, states[netfilter.New]},
		{"CONFIG_NF_CONNTRACK_MARK", false, optionCT, filter, wire.ConnMark.Is(wire.Native(1))},
		{"CONFIG_NF_CONNTRACK_ZONES", false, optionCT, filter, wire.ConnZone.Is(wire.Zone(1))},
		{optionNAT, false, tables, nat, f.SNAT(wire.Value(wire.Addr(addr)))},
		{"CONFIG_NFT_REJECT" + suffix, false, tables, filter, f.Reject()},
		{"CONFIG_NFT_FIB" + suffix + " (or CONFIG_NFT_COMPAT with CONFIG_NETFILTER_XT_MATCH_ADDRTYPE)", false, tables, filter, wire.DstLocal},
		{"reject at the prerouting hook (Linux 5.9, for agents)", true, "CONFIG_NFT_REJECT" + suffix, netfilter.PreroutingTranslated, f.Reject()},
		{"CONFIG_NFT_MASQ (for callbacks)", true, optionNAT, nat, wire.Masquerade},
		{"CONFIG_NFT_NUMGEN (for callbacks)", true, tables, filter, wire.RandomBelow(2).Is(wire.Native(0))},
		{"CONFIG_NFT_HASH (for session affinity)", true, tables, filter, f.Src().Hash(2, 1).Is(wire.Native(0))},
	}
}

// Missing returns the kernel options that our rules need and that this kernel lacks. It tries IPv4, and also IPv6 if this applier
// has an IPv6 table. The rare features of a family are tried only if the kernel has refused one of its tables.
func (a *Applier) Missing(context.Context) (names []string, err error) {
	// The keys of refused are the families to try. A value is true if the last write of a table of that family has failed.
	refused := map[family]bool{ipv4: false}
	a.mu.Lock()
	for t, m := range a.mirrors { // one for each table of this applier
		refused[t.Family] = refused[t.Family] || m.lastApplyFailed
	}
	a.mu.Unlock()
	for _, f := range slices.Sorted(maps.Keys(refused)) {
		lacks, err := withConn(func(c *wire.Conn) ([]string, error) {
			return missing(c, f, slices.DeleteFunc(features(f), func(p feature) bool { return p.rare && !refused[f] }))
		})
		if errors.Is(err, wire.ErrNoNFTables) {
			return []string{"CONFIG_NF_TABLES"}, nil
		}
		if err != nil {
			return nil, fmt.Errorf("probe the kernel's nftables features: %w", err)
		}
		names = append(names, slices.DeleteFunc(lacks, func(name string) bool { return slices.Contains(names, name) })...)
	}
	return names, nil
}

// LacksRates reports whether the kernel would refuse a table with a rate limit (netfilter.Match.Above), for want of
// CONFIG_NFT_LIMIT.
var LacksRates = sync.OnceValue(func() bool {
	lacks, _ := withConn(func(c *wire.Conn) (bool, error) { // an apply reports any other error
		return errors.Is(try(c, ipv4, feature{hook: netfilter.ForwardFilter, rule: wire.AboveBytes(1)}), unix.ENOENT), nil
	})
	return lacks
})

// missing tries the features in transactions that the kernel checks but does not commit, so nothing changes.
func missing(c *wire.Conn, f family, features []feature) (names []string, err error) {
	// Try all features at once, and one by one only if that fails.
	if err := try(c, f, features...); err == nil || errors.Is(err, wire.ErrNoNFTables) || errors.Is(err, unix.EPERM) {
		return nil, err
	}
	lacks := map[string]bool{}
	for _, p := range features {
		// A feature is missing if its basis is, or if its trial fails. Only the second case is reported.
		if lacks[p.option] = lacks[p.basis] || try(c, f, p) != nil; lacks[p.option] && !lacks[p.basis] {
			names = append(names, p.option)
		}
	}
	return names, nil
}

func try(c *wire.Conn, f family, features ...feature) error {
	var tx wire.Transaction
	t := trialTable(f)
	tx.EnsureTable(t)
	for i, p := range features {
		// Two trial rules refer to an object, which must be created first.
		switch p.option {
		case optionCounter:
			tx.AddCounter(t, trialCounter, wire.Counts{})
		case optionRanges:
			tx.AddSet(t, (&wantedTable{family: f}).set(trialMap, hostVerdict))
		}
		chain := fmt.Sprint("c", i)
		tx.AddChain(t, chain, hooks[p.hook].onWire())
		tx.AddRule(t, chain, "", p.rule)
	}
	return c.Check(&tx)
}
