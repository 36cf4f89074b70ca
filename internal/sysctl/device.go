//go:build linux

package sysctl

import (
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// Setting is a value for an IPv4 setting of a device. It is written over netlink, because /proc/sys is read-only in a
// container.
type Setting struct {
	number int // IPV4_DEVCONF_*, include/uapi/linux/ip.h
	value  uint32
}

// The settings that Sallyport's devices need.
var (
	Forwarding    = Setting{1, 1}
	LooseRPFilter = Setting{8, 2}
	AcceptLocal   = Setting{23, 1}
)

// Attribute returns the attribute of an RTM_SETLINK request that writes the settings.
func Attribute(settings ...Setting) *nl.RtAttr {
	spec := nl.NewRtAttr(unix.IFLA_AF_SPEC|unix.NLA_F_NESTED, nil)
	conf := spec.AddRtAttr(unix.AF_INET|unix.NLA_F_NESTED, nil).AddRtAttr(unix.IFLA_INET_CONF|unix.NLA_F_NESTED, nil)
	for _, s := range settings {
		conf.AddRtAttr(s.number, nl.Uint32Attr(s.value))
	}
	return spec
}

// Set writes settings of the device with the index.
func Set(index int, settings ...Setting) error {
	msg := nl.NewIfInfomsg(unix.AF_UNSPEC)
	msg.Index = int32(index)
	req := nl.NewNetlinkRequest(unix.RTM_SETLINK, unix.NLM_F_ACK)
	req.AddData(msg)
	req.AddData(Attribute(settings...))
	_, err := req.Execute(unix.NETLINK_ROUTE, 0)
	return err
}
