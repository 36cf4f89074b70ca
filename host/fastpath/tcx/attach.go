package tcx

import (
	"errors"
	"fmt"
	"slices"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/datapath/bpf"
)

// attachment is a program at a hook of an interface.
type attachment struct {
	link.Link
	options  link.TCXOptions
	precedes position
}

// position reports whether a program must run before another that is attached at its hook. nil puts a program last.
type position func(other link.AttachedProgram) bool

var (
	// beforeCilium is last, except for Cilium's programs, which end the chain. Cilium attaches at the tail, and the programs that
	// catch packets attach at the head, so this order also holds after either has attached again.
	beforeCilium position = bpf.OfCilium.Has
	// afterCatching is first, except for the programs that catch packets, which would take the head back.
	afterCatching position = func(other link.AttachedProgram) bool { return !bpf.Catching.Has(other) }
)

// attach attaches a program to the interface with the index.
func attach(p *ebpf.Program, at ebpf.AttachType, index int, precedes position) (*attachment, error) {
	options := link.TCXOptions{Interface: index, Program: p, Attach: at}
	for {
		if precedes != nil {
			there, err := bpf.Attached(index, at)
			if err != nil {
				return nil, fmt.Errorf("list the BPF programs of interface %d: %w", index, err)
			}
			options.ExpectedRevision = there.Revision
			options.Anchor = nil
			if i := slices.IndexFunc(there.Programs, precedes); i >= 0 {
				options.Anchor = link.BeforeProgramByID(there.Programs[i].ID)
			}
		}
		l, err := link.AttachTCX(options)
		if errors.Is(err, unix.ESTALE) { // the hook's programs have changed since they were listed
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("attach a BPF program to interface %d: %w", index, err)
		}
		return &attachment{l, options, precedes}, nil
	}
}

// restoreAll attaches the programs again that other software has detached. The kernel sends no event for that.
func restoreAll(attachments ...*attachment) error {
	var errs []error
	for _, a := range attachments {
		// The link of a detached program has the interface index 0.
		if info, err := a.Info(); err != nil || info.TCX().Ifindex != 0 {
			errs = append(errs, err)
			continue
		}
		again, err := attach(a.options.Program, a.options.Attach, a.options.Interface, a.precedes)
		if err == nil {
			err = a.Close()
			a.Link = again.Link
		}
		if !errors.Is(err, unix.ENODEV) { // ENODEV: the interface was deleted, so there is nothing to restore
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

func closeAll(attachments []*attachment) error {
	var errs []error
	for _, a := range attachments {
		errs = append(errs, a.Close())
	}
	return errors.Join(errs...)
}
