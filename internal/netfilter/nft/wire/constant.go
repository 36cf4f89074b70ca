package wire

import (
	"net/netip"

	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/inet"
)

// Constant returns a field that has the value a for every packet: it loads the address field f, and computes f & 0 ^ a. Use it
// as the key to look a constant up in a set. An immediate (Value) would be the obvious key, but nft cannot list a rule that
// looks one up.
func (f Field) Constant(a netip.Addr) Field {
	return f.Bits(string(make([]byte, a.BitLen()/8)), Addr(a))
}

// AddrNotLocal matches all packets of a's family while this host does not have the address a. The fib expression can only
// look up an address of the packet. So the statement saves the packet's destination, overwrites it with a, runs the lookup,
// and restores it.
func AddrNotLocal(a netip.Addr) Statement {
	// Registers. An IPv6 address fills four of them.
	const saved, result = firstRegister + 4, firstRegister
	offset := uint32(16) // of the destination address in the IP header
	if a.Is6() {
		offset = 24
	}
	setDst := func(register uint32) Statement {
		return fromExprs(&expr.Payload{
			OperationType: expr.PayloadWrite, SourceRegister: register,
			Base: expr.PayloadBaseNetworkHeader, Offset: offset, Len: uint32(a.BitLen() / 8),
		})
	}
	return All(
		IP(inet.FamilyOf(a)).Dst().load(saved), Value(Addr(a)).load(firstRegister), setDst(firstRegister),
		fromExprs(&expr.Fib{Register: result, FlagDADDR: true, ResultADDRTYPE: true}),
		setDst(saved), compare(expr.CmpOpNeq, Native(unix.RTN_LOCAL)),
	)
}
