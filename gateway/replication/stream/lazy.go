package stream

import (
	"errors"
	"net"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/datapath/flows"
)

// wakeBytes is how many unread bytes wake a standby before its time. It limits the work that is left when the holder fails.
const wakeBytes = 4 << 10

// readEvery is a variable for the tests.
var readEvery = flows.ReadEvery

// lazyConn is a standby's socket. After a quiet period, the first byte wakes its reader. While batches keep arriving, they gather
// in the socket for readEvery (SO_RCVLOWAT). The reader gets them sooner if there are wakeBytes, if the stream ends, or by hurry.
type lazyConn struct {
	*net.TCPConn
	raw syscall.RawConn
	// beforeWait is called when the reader has had all that has arrived. It reports whether that included a batch. The socket is
	// never lazy while it is nil.
	beforeWait func() (busy bool, err error)
	deadline   time.Time
}

func newLazyConn(c *net.TCPConn) (*lazyConn, error) {
	raw, err := c.SyscallConn()
	return &lazyConn{TCPConn: c, raw: raw}, err
}

// SetReadDeadline applies to the next Read.
func (c *lazyConn) SetReadDeadline(t time.Time) error {
	c.deadline = t
	return nil
}

func (c *lazyConn) Read(p []byte) (int, error) {
	if c.beforeWait == nil {
		return c.TCPConn.Read(p)
	}
	for !c.hasData() {
		began := time.Now()
		busy, err := c.beforeWait()
		if err != nil {
			return 0, err
		}
		c.deadline = c.deadline.Add(time.Since(began)) // that time is no silence of the holder
		if !busy {
			break
		}
		// A delayed ACK would let a burst of small batches fill the holder's congestion window, and wait in the holder.
		c.setOption(unix.IPPROTO_TCP, unix.TCP_QUICKACK, 1)
		if n, err := c.readUntil(p, wakeBytes, time.Now().Add(readEvery)); !errors.Is(err, os.ErrDeadlineExceeded) {
			return n, err
		}
	}
	return c.readUntil(p, 1, c.deadline)
}

// readUntil returns the data that is there. Without any, it waits for atLeast bytes.
func (c *lazyConn) readUntil(p []byte, atLeast int, deadline time.Time) (int, error) {
	c.setOption(unix.SOL_SOCKET, unix.SO_RCVLOWAT, atLeast)
	if err := c.TCPConn.SetReadDeadline(deadline); err != nil {
		return 0, err
	}
	return c.TCPConn.Read(p)
}

func (c *lazyConn) hasData() bool {
	unread := 0
	_ = c.raw.Control(func(fd uintptr) { unread, _ = unix.IoctlGetInt(int(fd), unix.SIOCINQ) }) // Read reports a closed socket
	return unread > 0
}

// hurry lets any data end the present wait. Any goroutine may call it, and it never blocks.
func (c *lazyConn) hurry() { c.setOption(unix.SOL_SOCKET, unix.SO_RCVLOWAT, 1) }

// shutDown ends all waits and writes. The data that has arrived stays readable.
func (c *lazyConn) shutDown() {
	_ = c.raw.Control(func(fd uintptr) { _ = unix.Shutdown(int(fd), unix.SHUT_RDWR) })
}

func (c *lazyConn) setOption(level, option, value int) {
	_ = c.raw.Control(func(fd uintptr) { _ = unix.SetsockoptInt(int(fd), level, option, value) }) // fails only once closed
}
