package tcx

import (
	"errors"
	"fmt"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"
	"golang.org/x/sys/unix"
)

// attachment is a program at a hook of an interface.
type attachment struct {
	link.Link
	options link.TCXOptions
}

// attach attaches a program to the interface with the index. anchor is its position among the hook's programs; nil means last.
func attach(p *ebpf.Program, at ebpf.AttachType, index int, anchor link.Anchor) (*attachment, error) {
	options := link.TCXOptions{Interface: index, Program: p, Attach: at, Anchor: anchor}
	l, err := link.AttachTCX(options)
	if err != nil {
		return nil, fmt.Errorf("attach a BPF program to interface %d: %w", index, err)
	}
	return &attachment{l, options}, nil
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
		again, err := attach(a.options.Program, a.options.Attach, a.options.Interface, a.options.Anchor)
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
