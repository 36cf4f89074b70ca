package layer2

import (
	"context"
	"log/slog"
	"net/netip"
	"slices"
	"time"
)

// goneMinInterval is the shortest time between two reports. It slows a fight with a program that removes an address
// whenever it appears.
const goneMinInterval = 100 * time.Millisecond

// WatchGone calls report at the start and whenever one of addrs may have gone, with those that the host still has. It
// returns when ctx is done.
func (h *Host) WatchGone(ctx context.Context, addrs []netip.Addr, log *slog.Logger, report func(present []netip.Addr)) error {
	for range h.Changes(ctx, Removals) {
		if present, err := h.present(addrs); err != nil {
			log.Warn("cannot list addresses to check for removed VIPs", "error", err)
		} else {
			report(present)
		}
		select {
		case <-ctx.Done():
		case <-time.After(goneMinInterval):
		}
	}
	return nil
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
