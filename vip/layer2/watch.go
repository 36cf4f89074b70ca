package layer2

import (
	"errors"
	"fmt"
	"net"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// Link is the state of an interface.
type Link struct {
	Index int    // 0 if it does not exist
	Fault string // why a VIP on it could not be reached, or ""
}

// Link returns the state of the interface with the name.
func (h *Host) Link(name string) Link {
	link, err := h.links.LinkByName(name)
	if errors.As(err, &netlink.LinkNotFoundError{}) {
		return Link{Fault: "does not exist"}
	}
	if err != nil {
		return Link{Fault: fmt.Sprintf("cannot be read: %v", err)}
	}
	return Link{Index: link.Attrs().Index, Fault: faultOf(link.Attrs())}
}

// DownReason returns why a VIP on the interface could not be reached, or "" if it could.
func (h *Host) DownReason(name string) string { return h.Link(name).Fault }

// faultOf returns why an interface cannot carry packets, or "" if it can.
func faultOf(attrs *netlink.LinkAttrs) string {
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
