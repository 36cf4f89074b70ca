package conntrack

import (
	"encoding/binary"
	"math"
	"net/netip"
	"slices"

	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"
)

// This file extends the classic BPF socket filter of a Listener (filter.go), so that the kernel selects conntrack events by
// their source address.
//
// The filter finds a netlink attribute with two BPF extensions. Both take the attribute's type in register X and an offset in
// register A. They leave the attribute's offset in A, or 0 if there is none.
//   - extAttribute (SKF_AD_NLATTR) searches the attributes that begin at the offset.
//   - extNested (SKF_AD_NLATTR_NEST) searches inside the attribute at the offset.

// appendChecks replaces a socket filter's last instruction, which accepts the event, by further checks.
func appendChecks(program, end []bpf.Instruction) []bpf.Instruction {
	return slices.Concat(program[:len(program)-1], end)
}

// findAddresses stores the offset of the original tuple's addresses in A and in the scratch memory.
var findAddresses = []bpf.Instruction{
	bpf.LoadConstant{Dst: bpf.RegA, Val: unix.NLMSG_HDRLEN + nfgenmsgLen},
	bpf.LoadConstant{Dst: bpf.RegX, Val: ctaTupleOrig}, bpf.LoadExtension{Num: extAttribute},
	bpf.LoadConstant{Dst: bpf.RegX, Val: ctaTupleIP}, bpf.LoadExtension{Num: extNested},
	bpf.StoreScratch{Src: bpf.RegA},
}

// acceptSources returns the end of a socket filter, which accepts an event if its original source is one of the sources. Of an
// IPv6 address, only the last 32 bits are compared.
func acceptSources(sources []netip.Addr) []bpf.Instruction {
	accept := bpf.RetConstant{Val: math.MaxUint32}
	program := slices.Concat(findAddresses, []bpf.Instruction{
		bpf.LoadConstant{Dst: bpf.RegX, Val: ctaIPv4Src}, bpf.LoadExtension{Num: extNested},
		bpf.JumpIf{Cond: bpf.JumpNotEqual, SkipTrue: 4}, // an IPv4 source was found, so skip the search for an IPv6 one
		bpf.LoadScratch{Dst: bpf.RegA},
		bpf.LoadConstant{Dst: bpf.RegX, Val: ctaIPv6Src}, bpf.LoadExtension{Num: extNested},
		bpf.ALUOpConstant{Op: bpf.ALUOpAdd, Val: 12}, // to the last 32 bits of the IPv6 address
		bpf.TAX{}, bpf.LoadIndirect{Off: unix.NLA_HDRLEN, Size: 4},
	})
	for _, source := range sources {
		bytes := source.As16()
		program = append(program, bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: binary.BigEndian.Uint32(bytes[12:]), SkipTrue: 1}, accept)
	}
	return append(program, bpf.RetConstant{})
}

// mostDroppedSources is how many sources dropSources may be given. net.core.optmem_max limits a socket filter's size, and this
// number fits into its smallest default.
const mostDroppedSources = 24

// dropSources returns the end of a socket filter. It drops an event if the original source is exactly one of the sources.
func dropSources(sources []netip.Addr) []bpf.Instruction {
	program := slices.Clone(findAddresses)
	for _, kind := range []uint32{ctaIPv4Src, ctaIPv6Src} {
		var checks []bpf.Instruction
		for _, source := range sources {
			if bytes := source.AsSlice(); source.Is4() == (kind == ctaIPv4Src) {
				// Each 32-bit word takes two instructions. A mismatch skips those of the remaining words, and the drop.
				for at := 0; at < len(bytes); at += 4 {
					checks = append(checks,
						bpf.LoadIndirect{Off: uint32(unix.NLA_HDRLEN + at), Size: 4},
						bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: binary.BigEndian.Uint32(bytes[at:]), SkipTrue: uint8((len(bytes)-at)/2 - 1)})
				}
				checks = append(checks, bpf.RetConstant{})
			}
		}
		program = slices.Concat(program, []bpf.Instruction{
			bpf.LoadScratch{Dst: bpf.RegA}, bpf.LoadConstant{Dst: bpf.RegX, Val: kind}, bpf.LoadExtension{Num: extNested}, bpf.TAX{},
			// If the event has no source of this family, skip the checks.
			bpf.JumpIf{Cond: bpf.JumpNotEqual, SkipTrue: 1}, bpf.Jump{Skip: uint32(len(checks))},
		}, checks)
	}
	return append(program, bpf.RetConstant{Val: math.MaxUint32})
}
