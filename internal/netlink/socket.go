package netlink

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"sync"
	"syscall"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// Socket is a netlink socket. Only Close may be called while another method runs.
type Socket struct {
	// ReadSize, if set, is the number of bytes that each read asks for. It limits the size of a dump's datagrams, because the
	// kernel makes them only as large as the largest read on the socket so far.
	ReadSize int

	fd   int
	file *os.File
	raw  syscall.RawConn // keeps the descriptor open during a system call
	port uint32
	seq  uint32
}

// maxDatagram is twice the size up to which the kernel fills the datagrams of a dump.
const maxDatagram = 64 << 10

var buffers = sync.Pool{New: func() any { return new([maxDatagram]byte) }}

// Close closes the socket. Later calls fail with os.ErrClosed.
func (s *Socket) Close() error { return s.file.Close() }

// FD returns the descriptor, for socket options and for callers that receive in their own way.
func (s *Socket) FD() int { return s.fd }

// Port returns the socket's netlink port, which the kernel puts into the events of changes that the socket requested.
func (s *Socket) Port() uint32 { return s.port }

// NextSeq returns an unused sequence number.
func (s *Socket) NextSeq() uint32 {
	s.seq++
	return s.seq
}

// call runs a system call, and repeats it after EINTR. The Go runtime sends signals to preempt goroutines, and the kernel does
// not restart an interrupted call on a socket that has a timeout.
func (s *Socket) call(f func() error) (err error) {
	if s.raw.Control(func(uintptr) {
		for err = f(); errors.Is(err, unix.EINTR); {
			err = f()
		}
	}) != nil {
		return os.ErrClosed
	}
	return err
}

// InterfaceName returns the name of an interface in the socket's namespace. Unlike RTM_GETLINK, the ioctl does not wait
// for the RTNL, which all namespaces share.
func (s *Socket) InterfaceName(index int) (string, error) {
	var request unix.Ifreq
	request.SetUint32(uint32(index))
	err := s.call(func() error { return unix.IoctlIfreq(s.fd, unix.SIOCGIFNAME, &request) })
	return request.Name(), err
}

// Send sends messages as one datagram, and enlarges the send buffer if they need it.
func (s *Socket) Send(messages []byte) error {
	return s.call(func() error {
		to := &unix.SockaddrNetlink{Family: unix.AF_NETLINK}
		err := unix.Sendto(s.fd, messages, 0, to)
		if errors.Is(err, unix.EMSGSIZE) && s.enlarge(unix.SO_SNDBUFFORCE, unix.SO_SNDBUF, len(messages)) == nil {
			err = unix.Sendto(s.fd, messages, 0, to)
		}
		return err
	})
}

// Receive waits for a datagram, and calls each for its messages. A body is valid only during the call.
func (s *Socket) Receive(each func(h Header, body []byte) error) error {
	err := s.receive(0, each)
	if errors.Is(err, ErrNothingQueued) {
		return fmt.Errorf("the kernel did not answer within %d s", answerTimeoutSeconds)
	}
	return err
}

// ErrNothingQueued means that ReceiveQueued found no datagram.
var ErrNothingQueued = errors.New("no netlink message is queued")

// ReceiveQueued is Receive without the wait. It fails with ENOBUFS if the queue has overflowed. The kernel then reports
// no further losses until the queue is empty (net/netlink/af_netlink.c, netlink_overrun).
func (s *Socket) ReceiveQueued(each func(h Header, body []byte) error) error {
	return s.receive(unix.MSG_DONTWAIT, each)
}

func (s *Socket) receive(flags int, each func(h Header, body []byte) error) error {
	buf := buffers.Get().(*[maxDatagram]byte)
	defer buffers.Put(buf)
	room := cmp.Or(s.ReadSize, maxDatagram)
	var size int
	var from unix.Sockaddr
	err := s.call(func() (err error) {
		size, from, err = unix.Recvfrom(s.fd, buf[:room], flags|unix.MSG_TRUNC)
		return err
	})
	sender, _ := from.(*unix.SockaddrNetlink)
	switch {
	case errors.Is(err, unix.EAGAIN):
		return ErrNothingQueued
	case err != nil:
		return fmt.Errorf("receive from the kernel: %w", err)
	case sender == nil || sender.Pid != 0: // any process may send to a netlink socket
		return nil
	case size > room:
		return ErrTruncated
	}
	return Messages(buf[:size], each)
}

// Ask sends a request of one message, whose sequence number it sets, and calls each for every message of the answer.
// The request must be a dump, or ask for an acknowledgement. If a change interrupted the dump, Ask returns
// nl.ErrDumpInterrupted after the last message.
func (s *Socket) Ask(r *Request, each func(body []byte) error) error {
	seq := s.NextSeq()
	binary.NativeEndian.PutUint32(r.b[8:], seq) // nlmsg_seq
	if err := s.Send(r.b); err != nil {
		return err
	}
	var failure, interrupted error
	for done := false; !done; { // read to the end even after a failure: a socket has only one dump at a time
		if err := s.Receive(func(h Header, body []byte) error {
			if h.Seq != seq || done {
				return nil
			}
			if h.Flags&unix.NLM_F_DUMP_INTR != 0 {
				interrupted = nl.ErrDumpInterrupted
			}
			switch done = h.Type == unix.NLMSG_DONE || h.Type == unix.NLMSG_ERROR; {
			case failure != nil:
			case done:
				failure = ParseError(h, body)
			default:
				failure = each(body)
			}
			return nil
		}); err != nil {
			return err
		}
	}
	return cmp.Or(failure, interrupted)
}
