package conntrack

import (
	"errors"
	"os"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// readWaiter lets a goroutine wait until a socket is readable, without adding the socket to the Go runtime's poller. The poller
// watches a one-shot epoll instead, so the socket's data wakes no thread while nobody waits. Blocking in poll(2) instead would
// keep sysmon, the runtime's monitor thread, awake.
type readWaiter struct {
	*os.File // the epoll; closing it ends a wait
	raw      syscall.RawConn
	socket   int
}

func newReadWaiter(socket int) (*readWaiter, error) {
	fd, err := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	if err != nil {
		return nil, err
	}
	disarmed := &unix.EpollEvent{Events: unix.EPOLLONESHOT}
	if err := errors.Join(unix.SetNonblock(fd, true), unix.EpollCtl(fd, unix.EPOLL_CTL_ADD, socket, disarmed)); err != nil {
		return nil, errors.Join(err, unix.Close(fd))
	}
	b := &readWaiter{File: os.NewFile(uintptr(fd), "epoll"), socket: socket}
	b.raw, err = b.SyscallConn()
	return b, err
}

// wait returns when the socket is readable.
func (b *readWaiter) wait() (err error) {
	armed := false
	pollErr := b.raw.Read(func(fd uintptr) bool {
		events := [1]unix.EpollEvent{{Events: unix.EPOLLIN | unix.EPOLLONESHOT}}
		if !armed {
			armed = true
			if err = unix.EpollCtl(int(fd), unix.EPOLL_CTL_MOD, b.socket, &events[0]); err != nil {
				return true
			}
		}
		// With a timeout of 0 the call neither blocks nor is interrupted. Unlike an ordinary system call, a raw one does not
		// wake sysmon.
		n, _, errno := unix.RawSyscall6(unix.SYS_EPOLL_PWAIT, fd, uintptr(unsafe.Pointer(&events)), 1, 0, 0, 0)
		if errno != 0 {
			err = errno
		}
		return n != 0
	})
	return errors.Join(pollErr, err)
}
