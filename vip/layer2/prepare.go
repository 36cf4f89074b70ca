package layer2

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/host/reconcile"
	"github.com/sallyport/sallyport/vip"
)

// placeholder is the address that release 0.5.0 gives to a VIP's interface that has no other IPv4 address. NetworkManager
// takes such an interface for somebody else's, and does not start its profile.
var placeholder = netip.MustParseAddr("127.83.0.4")

// Prepare keeps HeldDevice, which the VIPs need before a claim, until ctx is done.
func (h *Host) Prepare(ctx context.Context, vips []vip.VIP, log *slog.Logger) error {
	needsDevice := slices.ContainsFunc(vips, func(v vip.VIP) bool { return !v.Routed || v.Cloud })
	loop := reconcile.New("interfaces", log, func(context.Context) (err error) {
		if needsDevice {
			_, err = h.keepHeldDevice(0)
		}
		return errors.Join(err, h.RemovePlaceholders())
	})
	loop.Failure = "cannot prepare the interfaces for the VIPs, will retry"
	return loop.RunOn(ctx, h.Changes(ctx, Links|Addresses))
}

// RemovePlaceholders removes the placeholder from all interfaces.
func (h *Host) RemovePlaceholders() error {
	all, err := h.addresses()
	for _, a := range all {
		if a.addr == placeholder {
			err = errors.Join(err, h.deleteAddress(a))
		}
	}
	return err
}
