package catch

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/fastpath/bpf"
)

// hooks is one of the kernel's two ways to run a program at a site. Both outlive the process.
type hooks interface {
	// list returns the programs at a site, in the order in which they run.
	list(s site) ([]ebpf.ProgramID, error)
	// put attaches a program before all those of other software, and then removes its predecessor of the same name.
	put(s site, p program, isFirst func() bool) error
	// prune detaches Sallyport's programs that are not wanted.
	prune(want map[site][]program) error
}

// hooksOf returns tcx where the kernel has it. Cilium attaches there at the tail, and tcx runs before tc filters.
func hooksOf(dir string, twin func(*ebpf.Program) (*ebpf.Program, error)) hooks {
	const loopback = 1 // its index in every network namespace
	tcx := links{filepath.Join(dir, "links"), twin}
	if _, err := tcx.list(site{index: loopback}); errors.Is(err, unix.EINVAL) || errors.Is(err, ebpf.ErrNotSupported) {
		return filters{}
	}
	return tcx
}

// attach makes the wanted programs the first at their sites.
func attach(h hooks, want map[site][]program) error {
	ids := map[*ebpf.Program]ebpf.ProgramID{}
	own := map[ebpf.ProgramID]bool{}
	for _, programs := range want {
		for _, p := range programs {
			if _, known := ids[p.Program]; known {
				continue
			}
			info, err := p.Info()
			if err != nil {
				return fmt.Errorf("read the BPF program %s: %w", p.name, err)
			}
			ids[p.Program], _ = info.ID()
			own[ids[p.Program]] = true
		}
	}
	var errs []error
	for s, programs := range want {
		for _, p := range programs {
			isFirst := func() bool {
				there, _ := h.list(s) // put reports what is wrong with the site
				at := slices.Index(there, ids[p.Program])
				return at >= 0 && !slices.ContainsFunc(there[:at], func(id ebpf.ProgramID) bool { return !own[id] })
			}
			if isFirst() {
				continue
			}
			if err := h.put(s, p, isFirst); err != nil && !errors.Is(err, unix.ENODEV) {
				errs = append(errs, bpf.Explain(fmt.Errorf("attach the BPF program %s to %s: %w", p.name, s.device, err), oldestKernel, "CONFIG_NET_CLS_BPF and CONFIG_NET_SCH_INGRESS"))
			}
		}
	}
	return errors.Join(append(errs, h.prune(want))...)
}

// links attaches programs by tcx, and pins the links in dir.
type links struct {
	dir  string
	twin func(*ebpf.Program) (*ebpf.Program, error)
}

func (s site) hook() ebpf.AttachType {
	if s.egress {
		return ebpf.AttachTCXEgress
	}
	return ebpf.AttachTCXIngress
}

func pinOf(s site, p program) string { return fmt.Sprintf("%s-%d-%s", p.name, s.index, s.hook()) }

func (links) list(s site) (ids []ebpf.ProgramID, _ error) {
	there, err := link.QueryPrograms(link.QueryOptions{Target: s.index, Attach: s.hook()})
	if err != nil {
		return nil, err
	}
	for _, p := range there.Programs {
		ids = append(ids, p.ID)
	}
	return ids, nil
}

func (h links) put(s site, p program, isFirst func() bool) error {
	pin, head := filepath.Join(h.dir, pinOf(s, p)), p.Program
	earlier, err := link.LoadPinnedLink(pin, nil)
	moves := err == nil
	if moves {
		defer earlier.Close()
		if earlier.Update(p.Program) == nil && isFirst() {
			return nil
		}
		// tcx cannot move a link, and takes a program only once at a site. The earlier link may still be catching
		// packets, so a twin of the program takes the first place before that link goes.
		if head, err = h.twin(p.Program); err != nil {
			return err
		}
		defer head.Close()
	}
	if err := os.MkdirAll(h.dir, 0o700); err != nil {
		return err
	}
	l, err := link.AttachTCX(link.TCXOptions{Interface: s.index, Program: head, Attach: s.hook(), Anchor: link.Head()})
	if err != nil {
		return err
	}
	defer l.Close()
	next := pin + "-next"
	_ = os.Remove(next) // only a killed agent leaves one
	if err := l.Pin(next); err != nil {
		return err
	}
	if err := os.Rename(next, pin); err != nil || !moves {
		return err
	}
	_ = earlier.Detach() // fails if the link's device is gone
	return l.Update(p.Program)
}

func (h links) prune(want map[site][]program) error {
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
