package cilium

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/datapath/bpf"
	"github.com/sallyport/sallyport/datapath/bpf/tc"
)

// filters attaches the programs as tc filters, before Linux 6.6. Cilium's filters have the first priority, 1, so ours need it
// too: within one priority the filter added last runs first. ReservedHandle keeps a placeholder at Cilium's handle, 1, so that a
// filter that Cilium adds later replaces it and stays after ours.
var filters = tc.Filters{Prefix: "sally_", Priority: 1, ReservedHandle: 1}

// hooksOf returns how to attach the programs: by tcx if the kernel has it, and otherwise as tc filters. With tcx ours run first
// in either case: Cilium attaches at the tail of tcx, or as tc filters, which run after tcx. dir is the agent's directory in the
// BPF file system. loadCopy loads a second copy of a program.
func hooksOf(dir string, loadCopy func(*ebpf.Program) (*ebpf.Program, error)) tc.Hooks {
	const loopback = 1 // its index in every network namespace
	tcx := tcxHooks{filepath.Join(dir, "links"), loadCopy}
	if _, err := tcx.List(tc.Site{Index: loopback}); errors.Is(err, unix.EINVAL) || errors.Is(err, ebpf.ErrNotSupported) {
		return filters
	}
	return tcx
}

// tcxHooks implements tc.Hooks with tcx links. It pins the links in dir, so that the programs stay attached when the agent
// ends.
type tcxHooks struct {
	dir      string
	loadCopy func(*ebpf.Program) (*ebpf.Program, error)
}

func hookOf(s tc.Site) ebpf.AttachType {
	if s.Egress {
		return ebpf.AttachTCXEgress
	}
	return ebpf.AttachTCXIngress
}

func pinOf(s tc.Site, p tc.Program) string {
	return fmt.Sprintf("%s-%d-%s", p.Name, s.Index, hookOf(s))
}

// List implements tc.Hooks. At an egress it omits the fast path's programs. They may come first there, because they send a pod's
// packet only into the tunnel.
func (tcxHooks) List(s tc.Site) (ids []ebpf.ProgramID, _ error) {
	there, err := bpf.Attached(s.Index, hookOf(s))
	if err != nil {
		return nil, err
	}
	for _, p := range there.Programs {
		if !s.Egress || bpf.KindOf(p) != bpf.FastPath {
			ids = append(ids, p.ID)
		}
	}
	return ids, nil
}

// Put implements tc.Hooks. If a pinned link from an earlier call or process still runs before other software's programs, Put
// only replaces that link's program. Otherwise it attaches a new link at the head.
func (h tcxHooks) Put(s tc.Site, p tc.Program, isFirst func() bool) error {
	pin, head := filepath.Join(h.dir, pinOf(s, p)), p.Program
	oldLink, err := link.LoadPinnedLink(pin, nil)
	hasOldLink := err == nil
	if hasOldLink {
		defer oldLink.Close()
		if oldLink.Update(p.Program) == nil && isFirst() {
			return nil
		}
		// tcx cannot reorder a link, and accepts a program only once at a hook. The old link may still be catching packets,
		// so a second copy of the program is attached first, and only then is that link removed.
		if head, err = h.loadCopy(p.Program); err != nil {
			return err
		}
		defer head.Close()
	}
	if err := os.MkdirAll(h.dir, 0o700); err != nil {
		return err
	}
	l, err := link.AttachTCX(link.TCXOptions{Interface: s.Index, Program: head, Attach: hookOf(s), Anchor: link.Head()})
	if err != nil {
		return err
	}
	defer l.Close()
	next := pin + "-next"
	_ = os.Remove(next) // only a killed agent leaves one
	if err := l.Pin(next); err != nil {
		return err
	}
	if err := os.Rename(next, pin); err != nil || !hasOldLink {
		return err
	}
	_ = oldLink.Detach()       // fails if the link's device is gone
	return l.Update(p.Program) // the original is free again, and replaces the copy
}

func (h tcxHooks) Prune(want tc.Plan) error {
	wanted := map[string]bool{}
	for s, programs := range want {
		for _, p := range programs {
			wanted[pinOf(s, p)] = true
		}
	}
	pins, err := os.ReadDir(h.dir)
	errs := []error{err}
	for _, pin := range pins {
		if !wanted[pin.Name()] {
			errs = append(errs, os.Remove(filepath.Join(h.dir, pin.Name())))
		}
	}
	return errors.Join(errs...)
}
