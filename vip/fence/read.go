package fence

import (
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
)

// Held returns the addresses for which the kernel's fence is open, each with its remaining time. Without a fence the
// map is empty.
func (f *Fence) Held() (map[netip.Addr]time.Duration, error) {
	f.nftMu.Lock()
	defer f.nftMu.Unlock()
	out := map[netip.Addr]time.Duration{}
	for _, t := range []table{ipv4Table, ipv6Table} {
		set := &nftables.Set{Table: t.kernel(), Name: heldSet, KeyType: t.ipFamily.Key, HasTimeout: true}
		elements, err := f.nft.GetSetElements(set)
		if err != nil && f.absent(t) {
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("read set %s of the fence: %w", heldSet, err)
		}
		for _, e := range elements {
			if addr, ok := netip.AddrFromSlice(e.Key); ok {
				out[addr] = e.Expires
			}
		}
	}
	return out, nil
}

// absent reports whether the table does not exist, which the library's errors do not reveal.
func (f *Fence) absent(t table) bool {
	all, err := f.nft.ListTablesOfFamily(t.nftFamily)
	return err == nil && !slices.ContainsFunc(all, func(x *nftables.Table) bool { return x.Name == TableName })
}

// Dropped returns how many packets and ARP frames the fence has dropped.
func (f *Fence) Dropped() (uint64, error) {
	f.nftMu.Lock()
	defer f.nftMu.Unlock()
	var sum uint64
	for _, t := range tables {
		obj, err := f.nft.GetObject(&nftables.NamedObj{Table: t.kernel(), Name: fencedCounter, Type: nftables.ObjTypeCounter})
		if err != nil && f.absent(t) {
			continue
		}
		if err != nil {
			return 0, fmt.Errorf("read counter %s of the fence: %w", fencedCounter, err)
		}
		if n, ok := obj.(*nftables.NamedObj); ok {
			if c, ok := n.Obj.(*expr.Counter); ok {
				sum += c.Packets
			}
		}
	}
	return sum, nil
}
