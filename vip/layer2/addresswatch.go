package layer2

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"time"

	"github.com/sallyport/sallyport/internal/reconcile"
)

// minReportInterval is the shortest time between two reports. It slows a fight with a program that removes an address
// whenever it appears.
const minReportInterval = 100 * time.Millisecond

// WatchRemovals calls report at the start, and whenever one of addrs may have been removed from the host. report gets those of
// addrs that the host still has. It returns when ctx is done.
func (h *Host) WatchRemovals(ctx context.Context, addrs []netip.Addr, log *slog.Logger, report func(present []netip.Addr)) error {
	loop := reconcile.New("addresses", log, func(context.Context) error {
		present, err := h.present(addrs)
		if err == nil {
			report(present)
			time.Sleep(minReportInterval)
		}
		return err
	})
	loop.Debounce = 0
	loop.Failure = "cannot list addresses to check for removed VIPs"
	loop.FailureLevel = slog.LevelWarn
	return loop.RunOn(ctx, h.Changes(ctx, Removals))
}

// WaitUntilLost detects that the host has lost one of its own addresses, such as the node IP. It returns an error once addr has
// been missing for the duration patience, and nil when ctx is done.
//
// An outage of the link removes all addresses, and is no loss. So the time counts only once the interface has another address in
// addr's place. If addr was never seen, the time counts from the start. A copy of addr on HeldDevice, where a gateway puts the
// VIPs that it holds, is ignored.
func (h *Host) WaitUntilLost(ctx context.Context, addr netip.Addr, patience time.Duration, log *slog.Logger) error {
	index := 0 // of the interface that had the address last
	// AwaitPersistent calls the function after each change. Once a Condition has lasted for MinDuration, it returns its text.
	lost := reconcile.AwaitPersistent(ctx, h.Changes(ctx, Addresses), log, func() (reconcile.Condition, error) {
		all, err := h.addresses()
		if i := slices.IndexFunc(all, func(a address) bool { return a.addr == addr && !h.onHeldDevice(a) }); i >= 0 {
			index = all[i].index
			return reconcile.Condition{}, nil // the zero Condition means that all is well
		}
		replaced := slices.ContainsFunc(all, func(a address) bool {
			return a.index == index && a.addr.Is6() == addr.Is6() && a.addr.IsGlobalUnicast()
		})
		if err != nil || (index != 0 && !replaced) {
			return reconcile.Condition{}, err
		}
		what := fmt.Sprintf("this host has been without %s for %v", addr, patience)
		return reconcile.Condition{What: what, MinDuration: patience}, nil
	})
	if lost == "" {
		return nil
	}
	return errors.New(lost)
}

// present returns those of addrs that the host has.
func (h *Host) present(addrs []netip.Addr) (present []netip.Addr, err error) {
	all, err := h.addresses()
	for _, a := range all {
		if slices.Contains(addrs, a.addr) {
			present = append(present, a.addr)
		}
	}
	return present, err
}
