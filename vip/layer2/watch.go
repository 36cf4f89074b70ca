package layer2

import (
	"context"
	"errors"
	"fmt"
	"net"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// Watch calls report with the state of each interface, and again whenever it changes:
// whether a VIP on it could be reached, and why not. It returns when ctx is done. An
// interface that does not exist is down until it appears.
func (h *Host) Watch(ctx context.Context, ifaces []string, report func(iface string, up bool, reason string)) error {
	last := map[string]string{}
	check := func() {
		for _, name := range ifaces {
			reason := h.DownReason(name)
			if before, known := last[name]; known && before == reason {
				continue
			}
			last[name] = reason
			report(name, reason == "", reason)
		}
	}
	h.WatchLinks(ctx, check)
	return nil
}

// WatchLinks calls check now and whenever some link may have changed, until ctx is done.
func (h *Host) WatchLinks(ctx context.Context, check func()) {
	for range h.Changes(ctx, Links) {
		check()
	}
}

// DownReason returns why a VIP on the interface could not be reached, or "" if it could.
func (h *Host) DownReason(name string) string {
	link, err := h.links.LinkByName(name)
	if errors.As(err, &netlink.LinkNotFoundError{}) {
		return "does not exist"
	}
	if err != nil {
		return fmt.Sprintf("cannot be read: %v", err)
	}
	attrs := link.Attrs()
	switch {
	case attrs.Flags&net.FlagUp == 0:
		return "is set down"
	case attrs.RawFlags&unix.IFF_LOWER_UP == 0:
		return "has no carrier"
	case attrs.OperState != netlink.OperUp && attrs.OperState != netlink.OperUnknown: // RFC 2863; drivers without it say unknown
		return "is in operational state " + attrs.OperState.String()
	}
	return ""
}
