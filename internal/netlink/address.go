package netlink

import (
	"encoding/binary"
	"net/netip"

	"golang.org/x/sys/unix"
)

// AddressProtocol is the attribute IFA_PROTO (include/uapi/linux/if_addr.h), which Linux has since 5.18.
const AddressProtocol = 11

// Address is an address of an interface.
type Address struct {
	Addr                  netip.Addr
	Index                 int    // of the interface
	Flags                 uint32 // IFA_F_*
	Lifetime              uint32 // the seconds for which it stays valid
	Bits, Scope, Protocol uint8  // the prefix length, RT_SCOPE_*, and IFA_PROTO
}

// ParseAddress decodes the body of RTM_NEWADDR or RTM_DELADDR.
func ParseAddress(body []byte) (Address, error) {
	if len(body) < unix.SizeofIfAddrmsg {
		return Address{}, ErrTruncated
	}
	a := Address{
		Bits: body[1], Flags: uint32(body[2]), Scope: body[3],
		Index: int(binary.NativeEndian.Uint32(body[4:])), Lifetime: ^uint32(0),
	}
	err := Attributes(body[unix.SizeofIfAddrmsg:], func(kind uint16, value []byte) error {
		switch {
		case kind == unix.IFA_LOCAL, kind == unix.IFA_ADDRESS && !a.Addr.IsValid(): // beside IFA_LOCAL, IFA_ADDRESS may be a peer's
			a.Addr, _ = netip.AddrFromSlice(value)
		case kind == unix.IFA_FLAGS && len(value) == 4:
			a.Flags = binary.NativeEndian.Uint32(value)
		case kind == unix.IFA_CACHEINFO && len(value) == unix.SizeofIfaCacheinfo:
			a.Lifetime = binary.NativeEndian.Uint32(value[4:])
		case kind == AddressProtocol && len(value) == 1:
			a.Protocol = value[0]
		}
		return nil
	})
	return a, err
}

// Addresses calls each for the host's addresses of a family, or for all with AF_UNSPEC. It allocates nothing for an address,
// because kube-proxy in IPVS mode adds one for each Service. With NETLINK_GET_STRICT_CHK, an index other than 0 lists only that
// interface. If a change interrupts the dump, Addresses returns nl.ErrDumpInterrupted after the last address.
func (s *Socket) Addresses(family uint8, index int, each func(Address)) error {
	var r Request
	r.Begin(unix.RTM_GETADDR, unix.NLM_F_DUMP, 0)
	r.Append(binary.NativeEndian.AppendUint32([]byte{family, 0, 0, 0}, uint32(index))...)
	r.End()
	return s.Ask(&r, func(body []byte) error {
		a, err := ParseAddress(body)
		if err == nil && (family == unix.AF_UNSPEC || body[0] == family) { // a kernel that lacks the family lists all others
			each(a)
		}
		return err
	})
}
