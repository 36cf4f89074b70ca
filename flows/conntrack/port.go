package conntrack

import (
	"encoding/binary"
	"errors"
	"os"
	"sync/atomic"

	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"
)

// All sockets of a process bind to netlink ports of one range. An event carries the port of the socket that requested
// the change, so a Listener can recognize the changes of its own process.
const (
	ownPorts = 1 << 6 // the size of the range; further concurrent sockets are not recognized
	ownRange = 3 << 30
)

var lastPort atomic.Uint32

// firstPort is computed once, to save a getpid for each event.
var firstPort = ownRange | uint32(os.Getpid())*ownPorts

func isOwn(port uint32) bool { return port&^(ownPorts-1) == firstPort }

// bindOwn binds a netlink socket to a free port of the range, or to any port if the range is full.
func bindOwn(fd int, groups uint32) error {
	for range ownPorts {
		err := unix.Bind(fd, &unix.SockaddrNetlink{Family: unix.AF_NETLINK, Groups: groups, Pid: firstPort | lastPort.Add(1)%ownPorts})
		if !errors.Is(err, unix.EADDRINUSE) {
			return err
		}
	}
	return unix.Bind(fd, &unix.SockaddrNetlink{Family: unix.AF_NETLINK, Groups: groups})
}

// ifOwn returns BPF instructions that fall through if this process requested the event's change, and otherwise jump
// over skip instructions.
func ifOwn(skip uint8) []bpf.Instruction {
	read := func(port uint32) uint32 { // BPF loads are big-endian, but the header is in host order
		return binary.BigEndian.Uint32(binary.NativeEndian.AppendUint32(nil, port))
	}
	return []bpf.Instruction{
		bpf.LoadAbsolute{Off: 12, Size: 4},
		bpf.ALUOpConstant{Op: bpf.ALUOpAnd, Val: ^read(ownPorts - 1)},
		bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: read(firstPort), SkipTrue: skip},
	}
}
