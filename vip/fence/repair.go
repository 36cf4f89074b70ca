package fence

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"sync"

	"github.com/sallyport/sallyport/internal/boottime"
	"github.com/sallyport/sallyport/internal/netfilter"
	"github.com/sallyport/sallyport/internal/netfilter/nft/wire"
	"github.com/sallyport/sallyport/internal/priority"
	"github.com/sallyport/sallyport/vip/layer2"
)

// The fence is the nftables rules that block a VIP on this host unless the VIP is in their sets. The set elements expire, so the
// holder has to keep renewing them. The fence is "open" for a VIP while its elements exist, and "closed" otherwise.

// Follow keeps the fence intact until ctx is done. It repairs the fence when other software changes it, and when the interfaces
// that use ARP change. It also does so when no rule matches a renewal, the packet that restarts an element's timeout.
func (f *Fence) Follow(ctx context.Context, log *slog.Logger) error {
	var watchers sync.WaitGroup
	defer watchers.Wait()
	f.loop.Log = log
	watchers.Go(func() {
		priority.Ordinary(func() { // at normal priority, because a service proxy causes thousands of nftables events
			_ = f.host.InNamespace(func() error { return f.nft.Watch(ctx, log, f.loop.Repair) })
		})
	})
	watchers.Go(func() { priority.Ordinary(func() { f.followARPInterfaces(ctx) }) })
	f.loop.Kick()
	return f.loop.Run(ctx)
}

func (f *Fence) followARPInterfaces(ctx context.Context) {
	var known map[int]string
	for range f.host.Changes(ctx, layer2.Links|layer2.Addresses) {
		if ifaces, err := f.host.ARPInterfaces(); err != nil || !maps.Equal(ifaces, known) {
			known = ifaces
			f.loop.Kick()
		}
	}
}

// closedEarly returns the addresses that are missing from a table's sets of expiring elements (timerSets), although their last
// renewal has not expired.
func (f *Fence) closedEarly(t wire.Table) (found []netfilter.Pending) {
	f.rulesMu.Lock() // a table that is being replaced is closed for a moment
	defer f.rulesMu.Unlock()
	for _, set := range timerSets {
		found = append(found, f.missingFrom(t, set)...)
	}
	return found
}

// missingFrom is closedEarly for one set.
func (f *Fence) missingFrom(t wire.Table, set string) (found []netfilter.Pending) {
	f.mu.Lock()
	expected := maps.Clone(f.surelyOpenUntil) // until when each address's element must exist
	f.mu.Unlock()
	if f.nft.Elements(t, set, func(e wire.Element) {
		a, _ := netip.AddrFromSlice([]byte(e.Key))
		delete(expected, a)
	}) != nil {
		return nil
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for a, until := range expected {
		// The element may have expired, or the fence may have been closed on purpose, while the set was being read.
		if a.Is6() == (t.Family == wire.IPv6) && boottime.Now() < until && f.surelyOpen(a, boottime.Now()) {
			found = append(found, netfilter.Pending{Object: fmt.Sprintf("set %s %s", t, set), Text: "lacks " + a.String()})
		}
	}
	return found
}

// Repair restores the tables that differ from the installed fence. It leaves intact tables alone.
func (f *Fence) Repair(context.Context) error {
	f.rulesMu.Lock()
	defer f.rulesMu.Unlock()
	if f.rungs == nil { // no fence has been installed yet
		return nil
	}
	var errs []error
	for _, family := range families {
		err := f.writeFamily(family, f.nft.Keep)
		f.mu.Lock()
		if err == nil {
			delete(f.installErrs, family)
		} else if f.installErrs[family] == nil { // if Install failed for the family, each renewal already returns that error
			errs = append(errs, err)
		}
		f.mu.Unlock()
	}
	return errors.Join(errs...)
}

// Pending returns how the kernel differs from the installed fence.
func (f *Fence) Pending() []netfilter.Pending { return f.nft.Pending() }

// writeAndReopen writes the tables of a family. If that has replaced a table, its sets are empty and block all VIPs. So
// writeAndReopen then repeats the last renewal of each VIP whose lease still lasts, with the same end time.
//
// The transaction itself must not add the elements. It may wait in the kernel, and their timeouts would then end later than the
// leases.
func (f *Fence) writeAndReopen(family *layer2.Family, tx *wire.Transaction, write writer) error {
	if replaced, err := write(tx); err != nil || !replaced {
		return err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	var errs []error
	for _, a := range family.Of(f.addrs) {
		delete(f.openUntil, a)
		delete(f.surelyOpenUntil, a)
		if until, is := f.requestedUntil[a]; is {
			_ = f.renew(a, until) // the holder's next renewal reports a failure
		}
		errs = append(errs, f.updateBypass(a)) // tell the BPF fast path how long it may use the address
	}
	return errors.Join(errs...)
}
