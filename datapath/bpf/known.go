package bpf

import (
	"errors"
	"fmt"
	"net"
	"os"
	"sync"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"
	"golang.org/x/sys/unix"
)

// The agent and the gateway of a host attach programs to the same interfaces as the CNI, and must tell whose a program is. Asking
// the kernel for a program's name needs CAP_SYS_ADMIN. So the process that has loaded or recognised a program labels it: it binds
// an abstract Unix socket in the host's network namespace, such as "@sallyport/bpf/catching/42" for the program with the ID 42.
// Another process checks for that label by connecting to the socket. No data is sent, and the socket closes with its process.
//
// An abstract socket has no permissions, and a false label would make the fast path bypass other software's program. So a label
// counts only if root, or the daemons' user, has bound it.

// Kind says what an attached program is. It is the start of its sockets' names.
type Kind string

// The kinds. A CNI's program is known by its link's ID, which stays the same when the CNI replaces the program.
const (
	Unknown  Kind = ""
	FastPath Kind = "@sallyport/bpf/"
	Catching Kind = "@sallyport/bpf/catching/" // a program of cilium.Catcher, which hands pods' packets to netfilter
	OfCilium Kind = "@sallyport/bpf/cilium/"
	OfCalico Kind = "@sallyport/bpf/calico/"
)

// IsCNI reports whether the kind is a CNI's.
func (k Kind) IsCNI() bool { return k == OfCilium || k == OfCalico }

// Name is the name of one socket: a kind, followed by the ID of a program or of a CNI's link.
type Name struct {
	Kind Kind
	ID   uint32
}

func (n Name) socket() *net.UnixAddr {
	return &net.UnixAddr{Net: "unix", Name: fmt.Sprint(string(n.Kind), n.ID)}
}

// seenNames caches the names that this process has bound or connected to, which saves KindOf its system calls. The name of
// another process stays here after its socket has closed, because pinned programs outlive an agent. The kernel does not reuse an
// ID soon.
var seenNames sync.Map

// KindOf returns the kind under which a process of this host has bound a socket for the program, or Unknown.
func KindOf(p link.AttachedProgram) Kind {
	linkID, _ := p.LinkID()
	names := []Name{{FastPath, uint32(p.ID)}, {Catching, uint32(p.ID)}, {OfCilium, uint32(linkID)}, {OfCalico, uint32(linkID)}}
	for _, n := range names {
		if _, is := seenNames.Load(n); is {
			return n.Kind
		}
	}
	for _, n := range names {
		if n.isBoundByRoot() {
			seenNames.Store(n, nil)
			return n.Kind
		}
	}
	return Unknown
}

// isBoundByRoot reports whether root, or this process's user, listens on the socket. The kernel answers also for a paused process.
func (n Name) isBoundByRoot() bool {
	fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return false
	}
	defer unix.Close(fd)
	if unix.Connect(fd, &unix.SockaddrUnix{Name: n.socket().Name}) != nil {
		return false
	}
	owner, err := unix.GetsockoptUcred(fd, unix.SOL_SOCKET, unix.SO_PEERCRED)
	return err == nil && (owner.Uid == 0 || int(owner.Uid) == os.Geteuid())
}

// Known holds the sockets that this process has bound, one for each program or link that it labels.
type Known map[Name]*net.UnixListener

// Add binds the socket with the name, unless known has it already. KindOf then finds it from every process of the host.
// If another user has taken the name, KindOf finds it only from this process.
func (known Known) Add(n Name) error {
	if known[n] != nil {
		return nil
	}
	seenNames.Store(n, nil)
	listener, err := net.ListenUnix("unix", n.socket())
	if errors.Is(err, unix.EADDRINUSE) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("name a socket after a BPF program: %w", err)
	}
	known[n] = listener
	go hangUpOnAll(listener)
	return nil
}

// hangUpOnAll keeps the listener's queue empty until it is closed. A full queue would hide the label.
func hangUpOnAll(listener net.Listener) {
	for c, err := listener.Accept(); err == nil; c, err = listener.Accept() {
		_ = c.Close()
	}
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

// Keep closes and forgets the sockets that are not in names.
func (known Known) Keep(names map[Name]bool) error {
	var errs []error
	for n, listener := range known {
		if !names[n] {
			seenNames.Delete(n)
			errs = append(errs, listener.Close())
			delete(known, n)
		}
	}
	return errors.Join(errs...)
}
