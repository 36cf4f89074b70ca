package tcx

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/datapath/bpf"
)

// ownPrograms are the programs of this process. Other processes of the host know them until close is called.
type ownPrograms bpf.Known

func (o ownPrograms) register(programs ...*ebpf.Program) error {
	return bpf.Known(o).AddPrograms(bpf.FastPath, programs...)
}

func (o ownPrograms) close() error { return bpf.Known(o).Keep(nil) }

// isForeign reports whether the fast path knows nothing of a program.
func (o ownPrograms) isForeign(p link.AttachedProgram) bool {
	return o[uint32(p.ID)] == nil && !bpf.FastPath.Has(p) && !bpf.Catching.Has(p) && !bpf.OfCilium.Has(p)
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
		if slices.ContainsFunc(attached.Programs, o.isForeign) {
			return true, nil
		}
	}
	return false, nil
}
