package wire

import (
	"net/netip"

	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// Always returns an address field that has the same value for every packet. It is the key for looking a constant up in a
// set: nft cannot list the lookup of a Value.
func (f Field) Always(a netip.Addr) Field { return f.Bits(string(make([]byte, a.BitLen()/8)), Addr(a)) }

// HostLacks matches the packets of an address's family while the address is not local. The fib expression reads only
// the packet, so the packet has the address as its destination during the lookup.
func HostLacks(a netip.Addr) Statement {
	const saved, result = firstRegister + 4, firstRegister
	offset := uint32(16)
	if a.Is6() {
		offset = 24
	}
	setDst := func(register uint32) Statement {
		return of(&expr.Payload{OperationType: expr.PayloadWrite, SourceRegister: register, Base: expr.PayloadBaseNetworkHeader, Offset: offset, Len: uint32(a.BitLen() / 8)})
	}
	return All(
		IP(a.Is6()).Dst().load(saved), Value(Addr(a)).load(firstRegister), setDst(firstRegister),
		of(&expr.Fib{Register: result, FlagDADDR: true, ResultADDRTYPE: true}),
		setDst(saved), compare(expr.CmpOpNeq, Native(unix.RTN_LOCAL)),
	)
}
