package layer2

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"time"
)

// Without returns an error once the host has been without the address for the duration patience. It returns nil when
// ctx is done.
func (h *Host) Without(ctx context.Context, addr netip.Addr, patience time.Duration, log *slog.Logger) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	changes := h.Changes(ctx, Addresses)
	var overdue <-chan time.Time // nil while the host has the address
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-overdue:
			return fmt.Errorf("this host has been without %s for %v", addr, patience)
		case <-changes:
		}
		present, err := h.present([]netip.Addr{addr})
		if err != nil {
			log.Warn("cannot list addresses to check for removed VIPs", "error", err)
		}
		if err != nil || len(present) > 0 {
			overdue = nil
		} else if overdue == nil {
			overdue = time.After(patience)
		}
	}
}
