package lab

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/e2e/netns"
)

// openFrames opens a packet socket on an interface of a namespace for frames of
// one EtherType, or all (unix.ETH_P_ALL). It sees what comes in, whomever it is
// for, and what goes out (packet(7)). The name "" stands for all interfaces.
func openFrames(ns *netns.NS, ifname string, ethertype uint16) (*os.File, error) {
	var f *os.File
	err := ns.Do(func() error {
		link := &net.Interface{}
		if ifname != "" {
			var err error
			if link, err = net.InterfaceByName(ifname); err != nil {
				return err
			}
		}
		proto := ethertype>>8 | ethertype<<8
		fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, int(proto))
		if err != nil {
			return err
		}
		if ifname != "" {
			err = unix.SetsockoptPacketMreq(fd, unix.SOL_PACKET, unix.PACKET_ADD_MEMBERSHIP,
				&unix.PacketMreq{Ifindex: int32(link.Index), Type: unix.PACKET_MR_PROMISC})
		}
		err = errors.Join(err,
			unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, 8<<20),
			unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_TIMESTAMPNS, 1),
			unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: proto, Ifindex: link.Index}),
		)
		if err != nil {
			return errors.Join(err, unix.Close(fd))
		}
		f = os.NewFile(uintptr(fd), "packet "+ifname)
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("open a packet socket on %s in %s: %w", ifname, ns.Name, err)
	}
	return f, nil
}

// readFrames hands over every frame until the socket's read deadline is set or it
// is closed; what has arrived by then is handed over too.
func readFrames(f *os.File, each func(at time.Time, frame []byte)) {
	raw, err := f.SyscallConn()
	if err != nil {
		return
	}
	frame := make([]byte, 65535)
	control := make([]byte, 64)
	var last time.Time
	next := func(fd uintptr) (more bool) {
		n, controlLen, _, _, err := unix.Recvmsg(int(fd), frame, control, 0)
		if err == nil {
			last = arrival(control[:controlLen])
			each(last, frame[:n])
		}
		return !errors.Is(err, unix.EAGAIN) // any other error says that the interface went down, and it may come up again
	}
	for err == nil {
		err = raw.Read(next)
	}
	stopped := time.Now()
	_ = raw.Control(func(fd uintptr) {
		for more := true; more && !last.After(stopped); { // on a busy machine, the socket may never get empty
			more = next(fd)
		}
	})
}

// arrival returns the kernel's timestamp of a frame. On a busy machine, a frame is read long after it has arrived.
func arrival(control []byte) time.Time {
	now := time.Now()
	messages, err := unix.ParseSocketControlMessage(control)
	if err != nil || len(messages) == 0 {
		return now
	}
	var stamp unix.Timespec
	if _, err := binary.Decode(messages[0].Data, binary.NativeEndian, &stamp); err != nil {
		return now
	}
	return now.Add(time.Unix(stamp.Unix()).Sub(now)) // with a reading of the monotonic clock
}
