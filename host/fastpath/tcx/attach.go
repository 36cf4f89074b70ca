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

// position reports whether a program must run before one of another kind at its hook. It runs after all other programs.
type position func(other bpf.Kind) bool

func last(bpf.Kind) bool               { return false }
func beforeCNI(other bpf.Kind) bool    { return other.IsCNI() }
func beforeOthers(other bpf.Kind) bool { return other != bpf.FastPath }

// afterCatching is first, except for the programs that hand packets to netfilter.
func afterCatching(other bpf.Kind) bool { return other != bpf.Catching }

// attach attaches a program to the interface with the index.
func attach(p *ebpf.Program, at ebpf.AttachType, index int, precedes position) (*attachment, error) {
	for {
		there, err := bpf.Attached(index, at)
		if err != nil {
			return nil, fmt.Errorf("list the BPF programs of interface %d: %w", index, err)
		}
		options := link.TCXOptions{Interface: index, Program: p, Attach: at, ExpectedRevision: there.Revision}
		if i := slices.IndexFunc(there.Programs, func(p link.AttachedProgram) bool { return precedes(bpf.KindOf(p)) }); i >= 0 {
			options.Anchor = link.BeforeProgramByID(there.Programs[i].ID)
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

// isMisplaced reports whether the program is detached, or on the wrong side of a CNI's program or of a catching one. Each of those
// goes to an end of the hook when it attaches again.
func (a *attachment) isMisplaced() (bool, error) {
	info, err := a.Info()
	if err != nil || info.TCX().Ifindex == 0 {
		return err == nil, err
	}
	there, err := bpf.Attached(a.options.Interface, a.options.Attach)
	if err != nil {
		return false, err
	}
	passedOwn := false
	for _, p := range there.Programs {
		if p.ID == info.Program {
			passedOwn = true
		} else if kind := bpf.KindOf(p); (kind.IsCNI() || kind == bpf.Catching) && a.precedes(kind) != passedOwn {
			return true, nil
		}
	}
	return false, nil
}

// restoreAll attaches the misplaced programs again. The kernel sends no event when a hook's programs change. Meanwhile packets take
// the slow path.
func restoreAll(attachments ...*attachment) error {
	var errs []error
	for _, a := range attachments {
		misplaced, err := a.isMisplaced()
		if misplaced {
			err = a.attachAgain()
		}
		if !errors.Is(err, unix.ENODEV) { // ENODEV: the interface was deleted, so there is nothing to restore
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

func (a *attachment) attachAgain() error {
	_ = a.Detach() // tcx cannot move a link, and accepts a program only once at a hook
	again, err := attach(a.options.Program, a.options.Attach, a.options.Interface, a.precedes)
	if err == nil {
		err = a.Close()
		a.Link = again.Link
	}
	return err
}

func closeAll(attachments []*attachment) error {
	var errs []error
	for _, a := range attachments {
		errs = append(errs, a.Close())
	}
	return errors.Join(errs...)
}
