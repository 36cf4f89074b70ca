// Package netlink is the netlink client of conntrack, nftables and the tunnel. They send thousands of messages in one
// system call and read large dumps into one buffer, which the general libraries do not offer.
package netlink

import (
	"encoding/binary"
	"errors"
	"fmt"

	"golang.org/x/sys/unix"
)

// ErrTruncated means that a message or an attribute is shorter than it has to be.
var ErrTruncated = errors.New("netlink message is truncated")

// Header is a message's struct nlmsghdr (include/uapi/linux/netlink.h), without the length.
type Header struct {
	Type, Flags uint16
	Seq         uint32
	Port        uint32 // in an event, the socket that requested the change; 0 if the kernel made it by itself
}

// Messages calls each for every message of a datagram.
func Messages(datagram []byte, each func(h Header, body []byte) error) error {
	for b := datagram; len(b) >= unix.NLMSG_HDRLEN; {
		size := int(binary.NativeEndian.Uint32(b))
		if size < unix.NLMSG_HDRLEN || size > len(b) {
			return ErrTruncated
		}
		h := Header{
			Type: binary.NativeEndian.Uint16(b[4:]), Flags: binary.NativeEndian.Uint16(b[6:]),
			Seq: binary.NativeEndian.Uint32(b[8:]), Port: binary.NativeEndian.Uint32(b[12:]),
		}
		if err := each(h, b[unix.NLMSG_HDRLEN:size]); err != nil {
			return err
		}
		b = b[min(aligned(size), len(b)):]
	}
	return nil
}

// Attributes calls each with the type and the value of every attribute. A value is a slice of b, so a caller that
// passes a string may keep the values.
func Attributes[B []byte | string](b B, each func(kind uint16, value B) error) error {
	for len(b) > 0 {
		if len(b) < unix.NLA_HDRLEN {
			return ErrTruncated
		}
		head := [unix.NLA_HDRLEN]byte{b[0], b[1], b[2], b[3]}
		size := int(binary.NativeEndian.Uint16(head[:]))
		if size < unix.NLA_HDRLEN || size > len(b) {
			return ErrTruncated
		}
		kind := binary.NativeEndian.Uint16(head[2:]) &^ (unix.NLA_F_NESTED | unix.NLA_F_NET_BYTEORDER)
		if err := each(kind, b[unix.NLA_HDRLEN:size]); err != nil {
			return err
		}
		b = b[min(aligned(size), len(b)):]
	}
	return nil
}

// ParseError returns the error in an NLMSG_ERROR or NLMSG_DONE, with the kernel's extended ACK message if there is one. It
// returns nil for an acknowledgement.
func ParseError(h Header, body []byte) error {
	if len(body) < 4 {
		return ErrTruncated
	}
	errno := unix.Errno(-int32(binary.NativeEndian.Uint32(body)))
	if errno == 0 {
		return nil
	}
	details := body[4:]
	if h.Type == unix.NLMSG_ERROR {
		details = details[min(unix.NLMSG_HDRLEN, len(details)):] // the header of the refused request
	}
	var extAck string
	if h.Flags&unix.NLM_F_ACK_TLVS != 0 {
		_ = Attributes(details, func(kind uint16, value []byte) error { // the errno matters more than its details
			if kind == unix.NLMSGERR_ATTR_MSG {
				extAck = unix.ByteSliceToString(value)
			}
			return nil
		})
	}
	if extAck != "" {
		return fmt.Errorf("%w: %s", errno, extAck)
	}
	return errno
}

// aligned rounds a size up to the four bytes to which netlink aligns messages and attributes.
func aligned(size int) int { return (size + 3) &^ 3 }
