package conntrack

import (
	"encoding/binary"
	"os"
	"sync/atomic"

	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/netlink"
)

// All conntrack sockets of a process bind to netlink port IDs of one range, which follows from its PID. An event carries the
// port ID of the socket that requested the change, so a Listener can recognize the changes of its own process.
const (
	portsPerProcess = 1 << 6 // the size of the range; further concurrent sockets are not recognized
	// The top two bits keep the ranges apart from PIDs, which other sockets get as their port IDs.
	sallyportPortBase = 3 << 30
)

// lastPort counts the ports that ownPortsInTurn has yielded.
var lastPort atomic.Uint32

// firstPort is the start of this process's range. It is computed once, to save a getpid for each event.
var firstPort = sallyportPortBase | uint32(os.Getpid())*portsPerProcess

func isOwn(port uint32) bool { return port&^(portsPerProcess-1) == firstPort }

// ownPortsInTurn yields each port of the range once, beginning after the one that was yielded last.
func ownPortsInTurn(yield func(uint32) bool) {
	for range portsPerProcess {
		if !yield(firstPort | lastPort.Add(1)%portsPerProcess) {
			return
		}
	}
}

// openSocket opens a socket for requests and their answers.
func openSocket() (*netlink.Socket, error) {
	return netlink.Open(netlink.Config{Protocol: unix.NETLINK_NETFILTER, ReceiveBuffer: 1 << 20, Ports: ownPortsInTurn})
}

// ifOwn returns BPF instructions that fall through if this process requested the event's change, and otherwise jump
// over skip instructions.
func ifOwn(skip uint8) []bpf.Instruction {
	asLoaded := func(port uint32) uint32 { // BPF loads are big-endian, but the header is in host order
		return binary.BigEndian.Uint32(binary.NativeEndian.AppendUint32(nil, port))
	}
	return []bpf.Instruction{
		loadPort,
		bpf.ALUOpConstant{Op: bpf.ALUOpAnd, Val: ^asLoaded(portsPerProcess - 1)},
		bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: asLoaded(firstPort), SkipTrue: skip},
	}
}
