package netlink

import (
	"errors"
	"fmt"
	"iter"
	"os"

	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/sockfilter"
)

// Config describes a socket.
type Config struct {
	Protocol int    // such as unix.NETLINK_NETFILTER
	Groups   uint32 // the multicast groups whose events the socket receives, as a bit mask
	// ReceiveBuffer is the size of the kernel's queue in bytes; 0 keeps the default. A size beyond net.core.rmem_max
	// needs CAP_NET_ADMIN on the host. Without it, the socket gets rmem_max.
	ReceiveBuffer int
	// Filter runs in the kernel on each event, and decides whether the socket receives it.
	Filter []bpf.Instruction
	// Ports are the netlink port IDs (nl_pid) to try to bind to. If it is nil or all are taken, the kernel chooses one.
	Ports iter.Seq[uint32]
}

// answerTimeoutSeconds bounds the wait for an answer. Normally there is no wait: the kernel has the answer ready when sendto
// returns, or makes it while the socket is read.
const answerTimeoutSeconds = 10

// Open opens a socket in the network namespace of the calling thread.
func Open(c Config) (*Socket, error) {
	// The socket is blocking, which keeps it out of the runtime's poller: the kernel would wake the poller at every event.
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC, c.Protocol)
	if err != nil {
		return nil, fmt.Errorf("open a netlink socket: %w", err)
	}
	s := &Socket{fd: fd, file: os.NewFile(uintptr(fd), "netlink")}
	if err := s.setUp(c); err != nil {
		return nil, errors.Join(fmt.Errorf("set up a netlink socket: %w", err), s.Close())
	}
	return s, nil
}

func (s *Socket) setUp(c Config) (err error) {
	if s.raw, err = s.file.SyscallConn(); err != nil {
		return err
	}
	if err := errors.Join(
		unix.SetsockoptInt(s.fd, unix.SOL_NETLINK, unix.NETLINK_EXT_ACK, 1),
		unix.SetsockoptInt(s.fd, unix.SOL_NETLINK, unix.NETLINK_CAP_ACK, 1), // errors do not echo the whole request
		unix.SetsockoptTimeval(s.fd, unix.SOL_SOCKET, unix.SO_RCVTIMEO, &unix.Timeval{Sec: answerTimeoutSeconds}),
		s.enlarge(unix.SO_RCVBUFFORCE, unix.SO_RCVBUF, c.ReceiveBuffer),
		s.SetFilter(c.Filter),
	); err != nil {
		return err
	}
	if err := s.bind(c); err != nil {
		return err
	}
	own, err := unix.Getsockname(s.fd)
	if at, is := own.(*unix.SockaddrNetlink); is {
		s.port = at.Pid
	}
	return err
}

// enlarge sets a buffer's size with the socket option given in forced, such as SO_RCVBUFFORCE. If that is refused, it uses the
// one in limited, such as SO_RCVBUF, which a sysctl caps.
func (s *Socket) enlarge(forced, limited, bytes int) error {
	if bytes == 0 || unix.SetsockoptInt(s.fd, unix.SOL_SOCKET, forced, bytes) == nil {
		return nil
	}
	return unix.SetsockoptInt(s.fd, unix.SOL_SOCKET, limited, bytes)
}

// SetFilter replaces Config.Filter. After an error, the former filter stays.
func (s *Socket) SetFilter(filter []bpf.Instruction) error {
	if len(filter) == 0 {
		return nil
	}
	if err := sockfilter.Attach(s.fd, filter); err != nil {
		return fmt.Errorf("attach the event filter: %w", err)
	}
	return nil
}

func (s *Socket) bind(c Config) error {
	if c.Ports != nil {
		for port := range c.Ports {
			if err := unix.Bind(s.fd, &unix.SockaddrNetlink{Family: unix.AF_NETLINK, Groups: c.Groups, Pid: port}); !errors.Is(err, unix.EADDRINUSE) {
				return err
			}
		}
	}
	return unix.Bind(s.fd, &unix.SockaddrNetlink{Family: unix.AF_NETLINK, Groups: c.Groups})
}
