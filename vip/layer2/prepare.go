package layer2

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/host/reconcile"
	"github.com/sallyport/sallyport/vip"
)

// placeholder is the address of a VIP's interface that has no other IPv4 address. Without any, even a loose reverse-path
// filter drops the partners' replies (__fib_validate_source, net/ipv4/fib_frontend.c).
var placeholder = netip.MustParseAddr("127.83.0.4")

// Prepare keeps what the VIPs need before a claim, until ctx is done: HeldDevice, and the placeholders.
func (h *Host) Prepare(ctx context.Context, vips []vip.VIP, log *slog.Logger) error {
	needsDevice := slices.ContainsFunc(vips, func(v vip.VIP) bool { return !v.Routed || v.Cloud })
	var named []string // a VIP finds any other interface by an address
	for _, v := range vips {
		if !v.Routed && v.Addr.Is4() && v.Interface != "" {
			named = append(named, v.Interface)
		}
	}
	slices.Sort(named)
	named = slices.Compact(named)
	loop := reconcile.New("interfaces", log, func(context.Context) (err error) {
		if needsDevice {
			_, err = h.keepHeldDevice(0)
		}
		return errors.Join(err, h.KeepPlaceholders(named))
	})
	loop.Failure = "cannot prepare the interfaces for the VIPs, will retry"
	return loop.RunOn(ctx, h.Changes(ctx, Links|Addresses))
}

// KeepPlaceholders gives the placeholder to those of the interfaces that have no other IPv4 address, and removes it from
// all others.
func (h *Host) KeepPlaceholders(interfaces []string) error {
	all, err := h.addresses()
	if err != nil {
		return err
	}
	unnumbered := map[int]string{}
	for _, name := range interfaces {
		index := h.Link(name).Index
		numbers := func(a address) bool { return a.index == index && a.addr.Is4() && a.addr != placeholder }
		if index != 0 && !slices.ContainsFunc(all, numbers) {
			unnumbered[index] = name
		}
	}
	var errs []error
	for _, a := range all {
		if a.addr != placeholder {
			continue
		}
		if unnumbered[a.index] == "" {
			errs = append(errs, h.deleteAddress(a))
		}
		delete(unnumbered, a.index)
	}
	for index, name := range unnumbered {
		req := h.addressRequest(unix.RTM_NEWADDR, unix.NLM_F_CREATE|unix.NLM_F_EXCL, placeholder, index, unix.RT_SCOPE_HOST)
		if _, err := req.Execute(unix.NETLINK_ROUTE, 0); err != nil {
			errs = append(errs, fmt.Errorf("add %s on %s: %w", placeholder, name, err))
		}
	}
	return errors.Join(errs...)
}
