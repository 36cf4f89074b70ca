package recording

import (
	"encoding/binary"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/netlink"
)

// message is a netlink message that creates an object.
type message struct {
	Type       uint16
	Header     []byte // the subsystem's own, such as struct rtmsg
	Attributes attributes
}

type attribute struct {
	Kind  uint16
	Value []byte
}

type attributes []attribute

// parse returns the attributes up to the first malformed one.
func parse(b []byte) (all attributes) {
	_ = netlink.Attributes(b, func(kind uint16, value []byte) error {
		all = append(all, attribute{kind, slices.Clone(value)})
		return nil
	})
	return all
}

func (all attributes) get(kind uint16) []byte {
	for _, a := range all {
		if a.Kind == kind {
			return a.Value
		}
	}
	return nil
}

func (all attributes) text(kind uint16) string { return unix.ByteSliceToString(all.get(kind)) }

// number returns an attribute of nftables, or 0 if it is missing.
func (all attributes) number(kind uint16) uint32 {
	if value := all.get(kind); len(value) == 4 {
		return binary.BigEndian.Uint32(value)
	}
	return 0
}

func (all attributes) without(kinds ...uint16) attributes {
	return slices.DeleteFunc(slices.Clone(all), func(a attribute) bool { return slices.Contains(kinds, a.Kind) })
}

// edit changes the attributes that are nested in one.
func (all attributes) edit(kind uint16, change func(attributes) attributes) {
	for i, a := range all {
		if a.Kind == kind {
			all[i].Value = change(parse(a.Value)).bytes()
		}
	}
}

func (all attributes) bytes() []byte {
	var r netlink.Request
	for _, a := range all {
		r.Put(a.Kind, a.Value...)
	}
	return r.Bytes()
}

// lengths describes the attributes without their values.
func (all attributes) lengths() (shape string) {
	for _, a := range all {
		shape += fmt.Sprintf(" %d[%d]", a.Kind, len(a.Value))
	}
	return shape
}

func (m message) appendTo(r *netlink.Request, flags uint16, seq uint32) {
	r.Begin(m.Type, unix.NLM_F_CREATE|flags, seq)
	r.Append(m.Header...)
	r.Append(m.Attributes.bytes()...)
	r.End()
}

// dump sends a request for a dump, and returns the answers as messages of the type creates. They have a header of the same size.
func dump(s *netlink.Socket, request message, creates uint16) (all []message, err error) {
	var r netlink.Request
	r.Begin(request.Type, unix.NLM_F_DUMP, 0)
	r.Append(request.Header...)
	r.Append(request.Attributes.bytes()...)
	r.End()
	size := len(request.Header)
	err = s.Ask(&r, func(body []byte) error {
		all = append(all, message{creates, slices.Clone(body[:size]), parse(body[size:])})
		return nil
	})
	return all, err
}
