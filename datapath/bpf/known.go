package bpf

import (
	"errors"
	"fmt"
	"net"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"
)

// The agent and the gateway of a host attach programs to the same interfaces, and must tell each other's programs from those of
// other software. Asking the kernel for a program's name needs CAP_SYS_ADMIN. So the process that knows a program binds an abstract
// socket that is named after its ID, in the host's network namespace. The socket lives as long as the process.

// Kind says what an attached program is.
type Kind string

// The kinds. Each is the start of its sockets' names.
const (
	FastPath Kind = "@sallyport/bpf/"
	// Catching programs hand pods' packets to netfilter.
	Catching Kind = "@sallyport/bpf/catching/"
	// OfCilium programs are known by their link's ID, which stays the same when Cilium replaces the program.
	OfCilium Kind = "@sallyport/bpf/cilium/"
)

func (k Kind) socket(id uint32) *net.UnixAddr {
	return &net.UnixAddr{Net: "unixgram", Name: fmt.Sprint(k, id)}
}

// Has reports whether a running process of this host knows the program to be of this kind.
func (k Kind) Has(p link.AttachedProgram) bool {
	id := uint32(p.ID)
	if k == OfCilium {
		linkID, _ := p.LinkID()
		id = uint32(linkID)
	}
	c, err := net.DialUnix("unixgram", nil, k.socket(id))
	if err == nil {
		_ = c.Close()
	}
	return err == nil
}

// Known has the IDs of one kind that this process knows, each with its socket.
type Known map[uint32]*net.UnixConn

// Add makes an ID known to the host's processes.
func (known Known) Add(k Kind, id uint32) error {
	if known[id] != nil {
		return nil
	}
	c, err := net.ListenUnixgram("unixgram", k.socket(id))
	if err != nil {
		return fmt.Errorf("name a socket after a BPF program: %w", err)
	}
	known[id] = c
	return nil
}

// AddPrograms is Add for loaded programs.
func (known Known) AddPrograms(k Kind, programs ...*ebpf.Program) error {
	for _, p := range programs {
		info, err := p.Info()
		if err != nil {
			return fmt.Errorf("read a BPF program: %w", err)
		}
		id, _ := info.ID()
		if err := known.Add(k, uint32(id)); err != nil {
			return err
		}
	}
	return nil
}

// Keep withdraws all IDs except those of ids.
func (known Known) Keep(ids map[uint32]bool) error {
	var errs []error
	for id, c := range known {
		if !ids[id] {
			errs = append(errs, c.Close())
			delete(known, id)
		}
	}
	return errors.Join(errs...)
}
