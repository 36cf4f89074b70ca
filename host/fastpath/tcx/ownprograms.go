package tcx

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"slices"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/datapath/bpf"
)

// socketOf returns the abstract socket that marks a BPF program as Sallyport's. The agent and the gateway of a host attach
// programs to the same interfaces, and must tell each other's from those of other software. Asking the kernel for a program's
// name needs CAP_SYS_ADMIN. So each process binds a socket named after each program's ID, in the host's network namespace. The
// socket lives as long as the process.
func socketOf(id ebpf.ProgramID) *net.UnixAddr {
	return &net.UnixAddr{Net: "unixgram", Name: fmt.Sprintf("@sallyport/bpf/%d", id)}
}

// ownPrograms are the programs of this process, each with the socket that marks it until close is called.
type ownPrograms map[ebpf.ProgramID]*net.UnixConn

func (o ownPrograms) register(programs ...*ebpf.Program) error {
	for _, p := range programs {
		info, err := p.Info()
		if err != nil {
			return fmt.Errorf("read a BPF program: %w", err)
		}
		id, _ := info.ID()
		if o[id], err = net.ListenUnixgram("unixgram", socketOf(id)); err != nil {
			delete(o, id)
			return fmt.Errorf("name a socket after a BPF program: %w", err)
		}
	}
	return nil
}

func (o ownPrograms) isSallyport(id ebpf.ProgramID) bool {
	if o[id] != nil {
		return true
	}
	c, err := net.DialUnix("unixgram", nil, socketOf(id))
	if err == nil {
		_ = c.Close()
	}
	return err == nil
}

func (o ownPrograms) close() error {
	var errs []error
	for _, c := range o {
		errs = append(errs, c.Close())
	}
	return errors.Join(errs...)
}

// directions are the two tcx hooks of an interface.
var directions = []ebpf.AttachType{ebpf.AttachTCXIngress, ebpf.AttachTCXEgress}

// hasForeign reports whether other software, such as a network policy, has programs at an interface. The fast path
// would bypass such a program. The program would see only one packet a second of each flow: the packet that still passes
// netfilter, to renew the flow's permission to use the fast path.
func (o ownPrograms) hasForeign(index int) (bool, error) {
	for _, direction := range directions {
		attached, err := bpf.Attached(index, direction)
		if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENODEV) { // no programs, or the interface is gone
			continue
		}
		if err != nil {
			return false, explain(fmt.Errorf("list the BPF programs of interface %d: %w", index, err))
		}
		if slices.ContainsFunc(attached.Programs, func(p link.AttachedProgram) bool { return !o.isSallyport(p.ID) }) {
			return true, nil
		}
	}
	return false, nil
}
