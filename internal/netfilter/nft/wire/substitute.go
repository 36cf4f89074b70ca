package wire

import (
	"encoding/binary"

	"github.com/google/nftables/expr"
	"github.com/google/nftables/xt"
	"golang.org/x/sys/unix"
)

// The statements in this file exist twice in the kernel: as an expression of nftables, and as an extension of iptables
// that nftables can call (NFT_COMPAT). Kernels are built with either or both, and the two behave alike.

// Matches that look up an address in the host's routing table. They see an address from the moment that it is added to
// an interface until it is removed, which a set of addresses could not.
var (
	// DstLocal matches packets to an address of this host.
	DstLocal = substituted("NFT_FIB",
		All(fromExprs(&expr.Fib{Register: firstRegister, FlagDADDR: true, ResultADDRTYPE: true}), compare(expr.CmpOpEq, Native(unix.RTN_LOCAL))),
		addrType(xt.AddrTypeV1{Dest: uint16(xt.AddrTypeLocal)}))
	// SrcNotLocal matches packets from an address that this host does not have.
	SrcNotLocal = substituted("NFT_FIB",
		All(fromExprs(&expr.Fib{Register: firstRegister, FlagSADDR: true, ResultADDRTYPE: true}), compare(expr.CmpOpNeq, Native(unix.RTN_LOCAL))),
		addrType(xt.AddrTypeV1{Source: uint16(xt.AddrTypeLocal), Flags: invertSource}))
)

// WrongInterface matches a packet if no route to its source leaves by its input interface. The lookup ignores the fwmark. Before
// Linux 5.19, the kernel accepts it only at the prerouting hook. iptables' rpfilter works only in iptables' own tables, so the
// substitute matches no packet: none has the input interface 0 at that hook.
var WrongInterface = substituted("NFT_FIB",
	All(fromExprs(&expr.Fib{Register: firstRegister, FlagSADDR: true, FlagIIF: true, ResultOIF: true}), compare(expr.CmpOpEq, Native(0))),
	InIndex.Is(Native(0)))

// invertSource is XT_ADDRTYPE_INVERT_SOURCE.
const invertSource = 1

func addrType(info xt.AddrTypeV1) Statement {
	return fromExprs(&expr.Match{Name: "addrtype", Rev: 1, Info: &info})
}

// Queue hands the packet to the process that listens on an NFQUEUE. Without a listener the packet continues.
func Queue(number uint16) Statement {
	// struct xt_NFQ_info_v3 (include/uapi/linux/netfilter/xt_NFQUEUE.h): the number, one queue, NFQ_FLAG_BYPASS.
	info := make(xt.Unknown, 8)
	for i, field := range []uint16{number, 1, 1} {
		binary.NativeEndian.PutUint16(info[2*i:], field)
	}
	return substituted("NFT_QUEUE",
		fromExprs(&expr.Queue{Num: number, Total: 1, Flag: expr.QueueFlagBypass}),
		fromExprs(&expr.Target{Name: "NFQUEUE", Rev: 3, Info: &info}))
}

// substituted returns a statement with two forms. preferred needs the kernel build option, and substitute is for a kernel that
// lacks it.
func substituted(option string, preferred, substitute Statement) Statement {
	return Statement{{alternatives: &alternatives{option, preferred, substitute}}}
}
