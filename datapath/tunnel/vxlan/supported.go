package vxlan

import (
	"context"
	"errors"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// Supported reports whether the kernel has the VXLAN driver, and changes nothing. It requests a device without the
// mandatory attributes: the driver rejects that with EINVAL, and a kernel without the driver with EOPNOTSUPP.
func (a *Applier) Supported(ctx context.Context) (bool, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	err := a.conn.change(ctx, []request{{
		typ: unix.RTM_NEWLINK, flags: unix.NLM_F_CREATE | unix.NLM_F_EXCL,
		what: func() string { return "probe the kernel for VXLAN" },
		body: body(nl.NewIfInfomsg(unix.AF_UNSPEC), nest(unix.IFLA_LINKINFO, attr(unix.IFLA_INFO_KIND, nl.NonZeroTerminated("vxlan")))),
	}})
	switch {
	case errors.Is(err, unix.EINVAL):
		return true, nil
	case errors.Is(err, unix.EOPNOTSUPP):
		return false, nil
	}
	return false, err
}
