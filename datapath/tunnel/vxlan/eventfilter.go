package vxlan

import (
	"encoding/binary"
	"fmt"
	"math"

	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/sockfilter"
)

// skipHarmlessRoutes attaches a socket filter that drops the route events which removedByOthers would ignore: additions that
// replace no route, and changes that this process has requested. own is the netlink port ID from which it sends those requests.
// Without the filter, writing thousands of routes would overflow the event socket fd. After lost events, the watch must assume that
// other software has removed Sallyport's routes, and ask for a repair.
func skipHarmlessRoutes(fd int, own uint32) error {
	const typeAt, flagsAt, portAt = 4, 6, 12 // in struct nlmsghdr
	// A filter reads in network byte order, and the header is in the host's.
	half := func(v uint16) uint32 {
		return uint32(binary.BigEndian.Uint16(binary.NativeEndian.AppendUint16(nil, v)))
	}
	// The last two instructions are the jumps' targets: the first passes the event, and the second skips it.
	ownPort := binary.BigEndian.Uint32(binary.NativeEndian.AppendUint32(nil, own))
	program := []bpf.Instruction{
		bpf.LoadAbsolute{Off: typeAt, Size: 2},
		bpf.JumpIf{Cond: bpf.JumpEqual, Val: half(unix.RTM_DELROUTE), SkipTrue: 3},  // a deletion: check the port ID
		bpf.JumpIf{Cond: bpf.JumpEqual, Val: half(unix.RTM_NEWROUTE), SkipFalse: 4}, // no route event: pass
		bpf.LoadAbsolute{Off: flagsAt, Size: 2},
		bpf.JumpIf{Cond: bpf.JumpBitsSet, Val: half(unix.NLM_F_REPLACE), SkipFalse: 3}, // replaces nothing: skip
		bpf.LoadAbsolute{Off: portAt, Size: 4},
		bpf.JumpIf{Cond: bpf.JumpEqual, Val: ownPort, SkipTrue: 1}, // skip
		bpf.RetConstant{Val: math.MaxUint32},
		bpf.RetConstant{Val: 0},
	}
	if err := sockfilter.Attach(fd, program); err != nil {
		return fmt.Errorf("filter the events of routes: %w", err)
	}
	return nil
}
