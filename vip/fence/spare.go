package fence

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/netfilter/nft/wire"
	"github.com/sallyport/sallyport/vip/layer2"
)

// Spare exempts an address from the fence, or fences it again. It is for an address that turned out to be another
// host's own and so is no VIP: that host's packets to pods on this host must pass.
func (f *Fence) Spare(addr netip.Addr, spared bool) error {
	f.rulesMu.Lock()
	defer f.rulesMu.Unlock()
	f.mu.Lock()
	f.spared[addr] = spared
	f.mu.Unlock()
	var errs []error
	for _, t := range tables {
		if t.ipFamily != layer2.FamilyOf(addr) {
			continue
		}
		var tx wire.Transaction
		change := tx.AddElements
		if spared {
			change = tx.DeleteElements
		}
		change(t.Table, t.vips(), wire.Element{Key: wire.Addr(addr)})
		err := f.nft.Commit(&tx)
		if err != nil && !errors.Is(err, unix.ENOENT) { // not every kernel has all tables
			errs = append(errs, fmt.Errorf("change set %s of the fence for %s: %w", vipsSet, addr, err))
		}
	}
	return errors.Join(errs...)
}

// withoutSpared returns the addresses that are not spared.
func (f *Fence) withoutSpared(addrs []netip.Addr) []netip.Addr {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(addrs), func(a netip.Addr) bool { return f.spared[a] })
}
