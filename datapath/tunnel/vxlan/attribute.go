package vxlan

import (
	"encoding/binary"
	"io"
	"iter"
	"net/netip"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/netlink"
)

// attributes yields the type and the value of each attribute in b, up to the first that is malformed.
func attributes(b []byte) iter.Seq2[uint16, []byte] {
	return func(yield func(uint16, []byte) bool) {
		_ = netlink.Attributes(b, func(typ uint16, data []byte) error {
			if !yield(typ, data) {
				return io.EOF
			}
			return nil
		})
	}
}

// body returns the payload of a message: its fixed header and its attributes.
func body(fixed nl.NetlinkRequestData, attrs ...*nl.RtAttr) []byte {
	b := fixed.Serialize()
	b = b[:len(b):len(b)] // b points into fixed, so make append copy it
	for _, a := range attrs {
		b = append(b, a.Serialize()...)
	}
	return b
}

func attr(typ int, data []byte) *nl.RtAttr { return nl.NewRtAttr(typ, data) }

func nest(typ int, attrs ...*nl.RtAttr) *nl.RtAttr {
	a := nl.NewRtAttr(typ|unix.NLA_F_NESTED, nil)
	for _, child := range attrs {
		a.AddChild(child)
	}
	return a
}

func u32(v int) []byte { return nl.Uint32Attr(uint32(v)) }

func asU32(b []byte) uint32 {
	if len(b) < 4 {
		return 0
	}
	return binary.NativeEndian.Uint32(b)
}

func asAddr(b []byte) netip.Addr {
	a, _ := netip.AddrFromSlice(b)
	return a
}
