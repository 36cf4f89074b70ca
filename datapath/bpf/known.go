package bpf

import (
	"errors"
	"fmt"
	"net"
	"sync"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"
)

// The agent and the gateway of a host attach programs to the same interfaces as the CNI, and must tell whose a program is. Asking
// the kernel for a program's name needs CAP_SYS_ADMIN. So the process that knows a program binds an abstract socket that is named
// after its ID, in the host's network namespace. The socket lives as long as the process.

// Kind says what an attached program is. It is the start of its sockets' names.
type Kind string

// The kinds. A CNI's program is known by its link's ID, which stays the same when the CNI replaces the program.
const (
	Unknown  Kind = ""
	FastPath Kind = "@sallyport/bpf/"
	Catching Kind = "@sallyport/bpf/catching/" // hands pods' packets to netfilter
	OfCilium Kind = "@sallyport/bpf/cilium/"
	OfCalico Kind = "@sallyport/bpf/calico/"
)

// IsCNI reports whether the kind is a CNI's.
func (k Kind) IsCNI() bool { return k == OfCilium || k == OfCalico }

// Name is the ID of a program or of a CNI's link, with its kind.
type Name struct {
	Kind Kind
	ID   uint32
}

func (n Name) socket() *net.UnixAddr {
	return &net.UnixAddr{Net: "unixgram", Name: fmt.Sprint(string(n.Kind), n.ID)}
}

// seenNames has the names that this process has bound, which spares it a system call for each question. It also has those that
// another process has bound, because pinned programs outlive an agent. The kernel does not reuse an ID soon.
var seenNames sync.Map

// KindOf returns what a running process of this host knows a program to be.
func KindOf(p link.AttachedProgram) Kind {
	linkID, _ := p.LinkID()
	names := []Name{{FastPath, uint32(p.ID)}, {Catching, uint32(p.ID)}, {OfCilium, uint32(linkID)}, {OfCalico, uint32(linkID)}}
	for _, n := range names {
		if _, is := seenNames.Load(n); is {
			return n.Kind
		}
	}
	for _, n := range names {
		if c, err := net.DialUnix("unixgram", nil, n.socket()); err == nil {
			_ = c.Close()
			seenNames.Store(n, nil)
			return n.Kind
		}
	}
	return Unknown
}

// Known has the names that their owner has made known to the host's processes.
type Known map[Name]*net.UnixConn

// Add makes a name known.
func (known Known) Add(n Name) error {
	if known[n] != nil {
		return nil
	}
	c, err := net.ListenUnixgram("unixgram", n.socket())
	if err != nil {
		return fmt.Errorf("name a socket after a BPF program: %w", err)
	}
	known[n] = c
	seenNames.Store(n, nil)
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
		if err := known.Add(Name{k, uint32(id)}); err != nil {
			return err
		}
	}
	return nil
}

// Keep withdraws all other names.
func (known Known) Keep(names map[Name]bool) error {
	var errs []error
	for n, c := range known {
		if !names[n] {
			seenNames.Delete(n)
			errs = append(errs, c.Close())
			delete(known, n)
		}
	}
	return errors.Join(errs...)
}
