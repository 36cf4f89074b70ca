package conntrack

import (
	"unsafe"

	"golang.org/x/sys/unix"
)

// inbox receives many datagrams with one recvmmsg(2), without allocating. The kernel sends each conntrack event as a netlink
// datagram of its own.
type inbox struct {
	headers []mmsghdr
	from    []unix.RawSockaddrNetlink
	iovecs  []unix.Iovec
	buf     []byte
}

// mmsghdr is struct mmsghdr of recvmmsg(2).
type mmsghdr struct {
	header unix.Msghdr
	size   uint32
}

const (
	// inboxSlots is how many datagrams one call receives at most.
	inboxSlots = 64
	// slotSize is well above the size of an event, which is some hundred bytes (ctnetlink_nlmsg_size).
	slotSize = 4 << 10
)

func newInbox() *inbox {
	in := &inbox{
		headers: make([]mmsghdr, inboxSlots), from: make([]unix.RawSockaddrNetlink, inboxSlots),
		iovecs: make([]unix.Iovec, inboxSlots), buf: make([]byte, inboxSlots*slotSize),
	}
	for i := range in.headers {
		in.iovecs[i].Base = &in.buf[i*slotSize]
		in.iovecs[i].SetLen(slotSize)
		h := &in.headers[i].header
		h.Name, h.Iov = (*byte)(unsafe.Pointer(&in.from[i])), &in.iovecs[i]
		h.SetIovlen(1)
	}
	return in
}

// receive reads the waiting datagrams and returns their number, or EAGAIN if there are none. It never blocks, so it uses
// a raw system call, which does not wake the runtime's sysmon.
func (in *inbox) receive(fd int) (int, error) {
	for i := range in.headers {
		in.headers[i].header.Namelen = unix.SizeofSockaddrNetlink
	}
	for {
		n, _, err := unix.RawSyscall6(unix.SYS_RECVMMSG, uintptr(fd), uintptr(unsafe.Pointer(&in.headers[0])), inboxSlots, unix.MSG_DONTWAIT, 0, 0)
		switch err {
		case 0:
			return int(n), nil
		case unix.EINTR:
		default:
			return 0, err
		}
	}
}

// datagram returns the ith datagram of the last receive. It returns nil unless the kernel sent it, since any process
// may send to a netlink socket.
func (in *inbox) datagram(i int) []byte {
	if in.from[i].Pid != 0 {
		return nil
	}
	return in.buf[i*slotSize:][:min(in.headers[i].size, slotSize)]
}
