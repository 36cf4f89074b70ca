package conntrack

import (
	"encoding/binary"
	"math"
	"slices"

	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"
)

// This file builds the classic BPF socket filter by which the kernel drops the conntrack events that a Listener does not need.

// Interest selects which events of its zone a listener receives. The kernel drops the others at their source, so they
// cost no wake-up and no read.
type Interest uint8

const (
	// Everything selects all events.
	Everything Interest = iota
	// Changes selects the events that are replicated to the standbys (see Scope.Change). New events are not among them,
	// because a connection is not replicated until it is answered.
	Changes
	// onlyNew selects the events of new entries.
	onlyNew
)

// groups returns the bits for NFNLGRP_CONNTRACK_NEW, _UPDATE and _DESTROY (include/uapi/linux/netfilter/nfnetlink.h).
// The kernel does not even build an event that no socket subscribes to.
func (i Interest) groups() uint32 {
	switch i {
	case Changes:
		return 1<<1 | 1<<2
	case onlyNew:
		return 1 << 0
	}
	return 1<<0 | 1<<1 | 1<<2
}

// Extensions of classic BPF that set A to the offset of the netlink attribute of type X, or to 0 if there is none.
// extAttribute searches from offset A on, extNested inside the attribute at A (include/uapi/linux/filter.h,
// SKF_AD_NLATTR and SKF_AD_NLATTR_NEST).
const (
	extAttribute = 12
	extNested    = 16
)

// Loads of an event's nlmsg_type and nlmsg_pid. The latter is 0 unless a process has requested the change.
var (
	loadType = bpf.LoadAbsolute{Off: 4, Size: 2}
	loadPort = bpf.LoadAbsolute{Off: 12, Size: 4}
)

// deletedType is what loadType yields for a deletion. BPF loads are big-endian.
var deletedType = uint32(binary.BigEndian.Uint16(binary.NativeEndian.AppendUint16(nil, deleteEntry)))

// start sets A to the offset of an event's first attribute.
var start = bpf.LoadConstant{Dst: bpf.RegA, Val: unix.NLMSG_HDRLEN + nfgenmsgLen}

func isNot(value uint32, skip uint8) bpf.Instruction {
	return bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: value, SkipTrue: skip}
}

func findAttribute(kind uint32, by bpf.Extension) []bpf.Instruction {
	return []bpf.Instruction{bpf.LoadConstant{Dst: bpf.RegX, Val: kind}, bpf.LoadExtension{Num: by}}
}

// loadTCPStateOrAccept puts the TCP state into A. It accepts an event without one: that is not TCP, or not caused by a change of
// state.
func loadTCPStateOrAccept() []bpf.Instruction {
	orAccept := []bpf.Instruction{isNot(0, 1), bpf.RetConstant{Val: math.MaxUint32}}
	return slices.Concat([]bpf.Instruction{start},
		findAttribute(ctaProtoInfo, extAttribute), orAccept,
		findAttribute(ctaProtoInfoTCP, extNested), orAccept,
		findAttribute(ctaTCPState, extNested), orAccept,
		[]bpf.Instruction{bpf.TAX{}, bpf.LoadIndirect{Off: unix.NLA_HDRLEN, Size: 1}})
}

// filter returns the socket filter that the kernel runs on each event. It first drops the events of other zones. For Changes, it
// then checks who caused the event, and the TCP state.
func filter(zone uint16, what Interest) []bpf.Instruction {
	accept, drop := bpf.RetConstant{Val: math.MaxUint32}, bpf.RetConstant{}
	program := slices.Concat([]bpf.Instruction{start}, findAttribute(ctaZone, extAttribute), []bpf.Instruction{
		isNot(0, 1), bpf.Jump{Skip: 2}, // zone 0 has no attribute, and A is 0 then
		bpf.TAX{}, bpf.LoadIndirect{Off: unix.NLA_HDRLEN, Size: 2},
		bpf.JumpIf{Cond: bpf.JumpEqual, Val: uint32(zone), SkipTrue: 1}, drop,
	})
	if what != Changes {
		return append(program, accept)
	}
	// Of the changes that this process requested, only deletions are accepted. Its updates, such as a new timeout, are not
	// replicated. If this process did not request the change, ifOwn skips the 3 instructions after it.
	program = slices.Concat(program, ifOwn(3), []bpf.Instruction{
		loadType, bpf.JumpIf{Cond: bpf.JumpEqual, Val: deletedType, SkipTrue: 1}, drop,
	})
	return append(append(program, loadTCPStateOrAccept()...),
		// Put the TCP state into X. Unless the event is a deletion, jump to the updates below.
		bpf.TAX{}, loadType, isNot(deletedType, 4),
		// The rest matches Scope.Change. Accept the deletion of a replicated connection that has not closed,
		bpf.TXA{},
		bpf.JumpIf{Cond: bpf.JumpLessThan, Val: uint32(TCPEstablished), SkipTrue: 1},
		bpf.JumpIf{Cond: bpf.JumpLessOrEqual, Val: uint32(tcpLastAck), SkipTrue: 6},
		drop,
		// and three updates: established, the first FIN and the close.
		bpf.TXA{},
		bpf.JumpIf{Cond: bpf.JumpEqual, Val: uint32(TCPEstablished), SkipTrue: 3},
		bpf.JumpIf{Cond: bpf.JumpEqual, Val: uint32(tcpFinWait), SkipTrue: 2},
		bpf.JumpIf{Cond: bpf.JumpGreaterOrEqual, Val: uint32(tcpTimeWait), SkipTrue: 1},
		drop,
		accept,
	)
}
