package vxlan

import (
	"encoding/binary"
	"fmt"
	"math"

	"golang.org/x/sys/unix"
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
	program := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_H | unix.BPF_ABS, K: typeAt},
		{Code: unix.BPF_JMP | unix.BPF_JEQ, K: half(unix.RTM_DELROUTE), Jt: 3}, // a deletion: go to the check of the port ID
		{Code: unix.BPF_JMP | unix.BPF_JEQ, K: half(unix.RTM_NEWROUTE), Jf: 4}, // no route event: pass
		{Code: unix.BPF_LD | unix.BPF_H | unix.BPF_ABS, K: flagsAt},
		{Code: unix.BPF_JMP | unix.BPF_JSET, K: half(unix.NLM_F_REPLACE), Jf: 3}, // replaces nothing: skip
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: portAt},
		{Code: unix.BPF_JMP | unix.BPF_JEQ, K: binary.BigEndian.Uint32(binary.NativeEndian.AppendUint32(nil, own)), Jt: 1}, // skip
		{Code: unix.BPF_RET, K: math.MaxUint32},
		{Code: unix.BPF_RET},
	}
	if err := unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &unix.SockFprog{Len: uint16(len(program)), Filter: &program[0]}); err != nil {
		return fmt.Errorf("filter the events of routes: %w", err)
	}
	return nil
}
