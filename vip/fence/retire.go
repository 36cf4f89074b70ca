package fence

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/netfilter/nft/wire"
	"github.com/sallyport/sallyport/vip/layer2"
)

// Retire takes the addresses that are not in use out of a fence that a gateway has left behind, and returns them. It also
// takes them out of the set "vips" of that gateway's own table. A gateway that starts writes both again.
//
// Retire does nothing while a gateway's process exists, however long that has hung. It skips an address that is still claimed.
func (f *Fence) Retire(inUse []netip.Addr, gatewayTable string) (retired []netip.Addr, err error) {
	unused, err := f.Addrs()
	unused = slices.DeleteFunc(unused, func(a netip.Addr) bool { return slices.Contains(inUse, a) })
	if err != nil || len(unused) == 0 {
		return nil, err
	}
	if exists, err := f.gatewayExists(); err != nil || exists {
		return nil, err
	}
	claimed, err := f.host.Claimed(unused)
	if err != nil {
		return nil, err
	}
	for _, addr := range unused {
		if slices.Contains(claimed, addr) {
			continue
		}
		if err := f.retire(addr, gatewayTable); err != nil {
			return retired, err
		}
		retired = append(retired, addr)
	}
	return retired, nil
}

// retire ends with the table that Addrs reads, so that a failure is retried.
func (f *Fence) retire(addr netip.Addr, gatewayTable string) error {
	family := layer2.FamilyOf(addr)
	gateway := table{Table: wire.Table{Family: family.NFT, Name: gatewayTable}, ipFamily: family}
	for _, t := range []table{gateway, guardTable, arpTable, ipv4Table, ipv6Table} {
		if t.ipFamily != family {
			continue
		}
		var tx wire.Transaction
		set := t.vips()
		if t.Name == gatewayTable {
			set.Name = "_" + set.Name // as nft.Applier writes a name that could be a keyword
		}
		tx.DeleteElements(t.Table, set, wire.Element{Key: wire.Addr(addr)})
		if err := f.nft.Commit(&tx); err != nil && !errors.Is(err, unix.ENOENT) {
			return fmt.Errorf("remove %s from table %s: %w", addr, t.Name, err)
		}
	}
	return nil
}

// gatewayExists looks for the raw socket that sends renewals. A gateway of any release opens it before it installs its fence.
func (f *Fence) gatewayExists() (exists bool, err error) {
	err = f.host.Inside(func() error {
		for _, list := range []string{"raw", "raw6"} {
			sockets, err := os.ReadFile("/proc/thread-self/net/" + list)
			if withoutIPv6 := list == "raw6" && errors.Is(err, fs.ErrNotExist); err != nil && !withoutIPv6 {
				return fmt.Errorf("list the raw sockets: %w", err)
			}
			exists = exists || bytes.Contains(sockets, fmt.Appendf(nil, ":%04X ", renewProtocol)) // in place of a port
		}
		return nil
	})
	return exists, err
}
