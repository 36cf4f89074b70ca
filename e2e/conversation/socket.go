package conversation

import (
	"errors"
	"io"
	"net/netip"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// socket is a non-blocking socket whose waits a watchdog ends. Package net would hide errnos and turn on keepalives.
type socket struct {
	fd   int
	file *os.File
	raw  syscall.RawConn
	dog  *watchdog
	v6   bool

	sent, received int64 // positions in the pattern
	shut           bool  // for writing
}

func newSocket(fd int, v6 bool, dog *watchdog) (*socket, error) {
	file := os.NewFile(uintptr(fd), "socket")
	raw, err := file.SyscallConn()
	return &socket{fd: fd, file: file, raw: raw, dog: dog, v6: v6}, err
}

func (s *socket) close() {
	if s != nil {
		_ = s.raw.Control(leavePeer) // fails if the socket is closed already
		_ = s.file.Close()
	}
}

// leavePeer connects a UDP socket to itself. A child process has a copy of it between fork and exec, which would
// otherwise take the datagrams for the next socket on its port.
func leavePeer(fd uintptr) {
	kind, _ := unix.GetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_TYPE)
	if own, err := unix.Getsockname(int(fd)); err == nil && kind == unix.SOCK_DGRAM {
		_ = unix.Connect(int(fd), own)
	}
}

func (s *socket) set(level, option, value int) error {
	return os.NewSyscallError("setsockopt", unix.SetsockoptInt(s.fd, level, option, value))
}

// setIP sets the option of the socket's address family.
func (s *socket) setIP(option4, option6, value int) error {
	if s.v6 {
		return s.set(unix.IPPROTO_IPV6, option6, value)
	}
	return s.set(unix.IPPROTO_IP, option4, value)
}

// pending returns and clears the socket's error.
func (s *socket) pending() error {
	errno, err := unix.GetsockoptInt(s.fd, unix.SOL_SOCKET, unix.SO_ERROR)
	if err == nil && errno != 0 {
		return unix.Errno(errno)
	}
	return err
}

// reading repeats a system call until it does not return EAGAIN.
func (s *socket) reading(call func() error) error {
	return s.retry(s.file.SetReadDeadline, s.raw.Read, call)
}

// writing is reading for calls that wait for room in the send buffer.
func (s *socket) writing(call func() error) error {
	return s.retry(s.file.SetWriteDeadline, s.raw.Write, call)
}

func (s *socket) retry(setDeadline func(time.Time) error, wait func(func(uintptr) bool) error, call func() error) error {
	var err error
	done := func(uintptr) bool {
		err = call()
		return !errors.Is(err, unix.EAGAIN)
	}
	for {
		verdict := s.dog.check()
		if done(0) {
			break
		}
		if verdict != nil {
			return verdict
		}
		waited := setDeadline(time.Now().Add(time.Second))
		if waited == nil {
			waited = wait(done)
		}
		if waited == nil {
			break
		}
		if !errors.Is(waited, os.ErrDeadlineExceeded) {
			return waited
		}
	}
	s.dog.progress()
	return err
}

func (s *socket) receive(b []byte, flags int) (n int, err error) {
	err = s.reading(func() (err error) {
		n, _, err = unix.Recvfrom(s.fd, b, flags)
		return err
	})
	if err != nil {
		return 0, err
	}
	if n == 0 {
		return 0, io.EOF
	}
	return n, nil
}

func (s *socket) Read(b []byte) (int, error) { return s.receive(b, 0) }

func (s *socket) Write(b []byte) (total int, err error) {
	for total < len(b) && err == nil {
		err = s.writing(func() error {
			n, err := unix.SendmsgN(s.fd, b[total:], nil, nil, unix.MSG_NOSIGNAL)
			total += n
			return err
		})
	}
	return total, err
}

func sockaddr(a netip.AddrPort) unix.Sockaddr {
	if a.Addr().Is6() {
		return &unix.SockaddrInet6{Addr: a.Addr().As16(), Port: int(a.Port())}
	}
	return &unix.SockaddrInet4{Addr: a.Addr().As4(), Port: int(a.Port())}
}

func addrOf(a unix.Sockaddr) netip.Addr {
	switch a := a.(type) {
	case *unix.SockaddrInet4:
		return netip.AddrFrom4(a.Addr)
	case *unix.SockaddrInet6:
		return netip.AddrFrom16(a.Addr)
	}
	return netip.Addr{}
}
