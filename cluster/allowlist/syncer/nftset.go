package syncer

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/cluster/allowlist"
	"github.com/sallyport/sallyport/internal/netfilter/nft/wire"
)

// applyNFT makes a set of nftables equal to want, in one transaction.
func (f *Sets) applyNFT(s allowlist.Set, want []allowlist.Address) (allowlist.Change, error) {
	conn, err := wire.Open()
	if err != nil {
		return allowlist.Change{}, err
	}
	defer conn.Close()
	table := wire.Table{Family: map[string]wire.Family{"inet": wire.Inet, "ip": wire.IPv4, "ip6": wire.IPv6}[s.Family], Name: s.Table}
	family := wire.IPv4
	if s.Version == 6 {
		family = wire.IPv6
	}
	set := wire.Set{Name: s.KernelName(), Key: []wire.Type{family.AddrType()}, Comment: allowlist.OwnerComment}
	found, ranges, err := readNFT(conn, table, set.Name)
	if errors.Is(err, unix.EPERM) {
		err = fmt.Errorf("%w: run as root, or with the capability NET_ADMIN", err)
	}
	if err != nil {
		return allowlist.Change{}, fmt.Errorf("look at %s: %w", s, err)
	}
	c, err := s.Compare(found, want, f.adopt) // f.adopt allows changing a set that other software has created
	if err != nil || !c.Needed {
		return c, err
	}
	var tx wire.Transaction
	if !found.Exists {
		tx.EnsureTable(table)
		tx.AddSet(table, set)
	}
	tx.FlushSet(table, set.Name)
	var elements []wire.Element
	for _, a := range want {
		elements = append(elements, wire.Element{Key: wire.Addr(a.Addr), Comment: s.Comment(a)})
		// An interval set stores one address as a range that ends before the next address.
		if after := a.Next(); ranges && after.IsValid() {
			elements = append(elements, wire.Element{Key: wire.Addr(after), IntervalEnd: true})
		}
	}
	tx.AddElements(table, set, elements...)
	if err := conn.Commit(&tx); err != nil {
		return allowlist.Change{}, fmt.Errorf("change %s: %w", s, err)
	}
	return c, nil
}

// readNFT reads a set. ranges is true if the set has the interval flag.
func readNFT(conn *wire.Conn, table wire.Table, name string) (found allowlist.SetState, ranges bool, err error) {
	sets, err := conn.Sets(table)
	set, exists := sets[name]
	if err != nil || !exists {
		return found, false, err
	}
	ranges = set.Flags&unix.NFT_SET_INTERVAL != 0
	found = allowlist.SetState{Exists: true, Type: set.KeyType(), Ours: set.Comment == allowlist.OwnerComment, Addresses: map[netip.Addr]string{}}
	if set.Flags&(unix.NFT_SET_MAP|unix.NFT_SET_OBJECT) != 0 {
		found.Type = "map of " + found.Type
	}
	var all []wire.Element
	if err := conn.Elements(table, name, func(e wire.Element) { all = append(all, e) }); err != nil {
		return found, ranges, err
	}
	ends := slices.DeleteFunc(slices.Clone(all), func(e wire.Element) bool { return !e.IntervalEnd })
	byKey := func(e wire.Element, key string) int { return cmp.Compare(e.Key, key) }
	slices.SortFunc(ends, func(a, b wire.Element) int { return byKey(a, b.Key) })
	for _, e := range all {
		a, _ := netip.AddrFromSlice([]byte(e.Key))
		// A range that ends right after a is a single address.
		_, single := slices.BinarySearchFunc(ends, wire.Addr(a.Next()), byKey)
		switch {
		case e.IntervalEnd:
		case !a.IsValid():
			found.NonAddresses = append(found.NonAddresses, "the catch-all element")
		case !ranges || single || !a.Next().IsValid(): // the highest address has no end element
			found.Addresses[a] = e.Comment
		default:
			found.NonAddresses = append(found.NonAddresses, "a range from "+a.String())
		}
	}
	return found, ranges, nil
}
