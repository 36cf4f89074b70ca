package layer2

import (
	"context"
	"log/slog"
	"slices"

	"github.com/sallyport/sallyport/internal/reconcile"
	"github.com/sallyport/sallyport/vip"
)

// Prepare creates HeldDevice, the device that gets the VIPs' addresses, so that it exists before a VIP is added. It repairs the
// device after each change of links or addresses, until ctx is done. If BGP announces all VIPs (Routed, but not Cloud), no such
// device is needed, and Prepare only waits.
func (h *Host) Prepare(ctx context.Context, vips []vip.VIP, log *slog.Logger) error {
	if !slices.ContainsFunc(vips, func(v vip.VIP) bool { return !v.Routed || v.Cloud }) {
		<-ctx.Done()
		return nil
	}
	loop := reconcile.New("interfaces", log, func(context.Context) error {
		_, err := h.ensureHeldDevice(0) // 0: in no VRF
		return err
	})
	loop.Failure = "cannot prepare the interfaces for the VIPs, will retry"
	return loop.RunOn(ctx, h.Changes(ctx, Links|Addresses))
}
