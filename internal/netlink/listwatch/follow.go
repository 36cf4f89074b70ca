package listwatch

import (
	"context"
	"errors"
	"fmt"
	"os"
	"syscall"
	"time"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// Follower receives the kernel's netlink notifications of changes.
type Follower struct {
	// Open subscribes. It is called again whenever a subscription has ended.
	Open func() (*nl.NetlinkSocket, error)
	// OnMessage is called for each notification.
	OnMessage func(syscall.NetlinkMessage)
	// OnOverflow is called when the socket's buffer overflowed and notifications were lost.
	OnOverflow func()
	// OnError is called with the error that interrupts the subscription for a moment.
	OnError func(error)
}

// burstSize is the size of the receive buffer, in bytes. It has room for a burst of events.
const burstSize = 1 << 20

// Subscribe is nl.Subscribe with a larger buffer, as far as the process may have one.
func Subscribe(protocol int, groups ...uint) (*nl.NetlinkSocket, error) {
	sock, err := nl.Subscribe(protocol, groups...)
	if err == nil && sock.SetReceiveBufferSize(burstSize, true) != nil {
		_ = sock.SetReceiveBufferSize(burstSize, false) // without SO_RCVBUFFORCE, which needs CAP_NET_ADMIN
	}
	return sock, err
}

// resubscribeAfter is the pause between the end of a subscription and the next.
const resubscribeAfter = 500 * time.Millisecond

// Run subscribes, and subscribes again after a failure, until ctx is done.
func (f Follower) Run(ctx context.Context) error {
	for ctx.Err() == nil {
		sock, err := f.Open()
		if err == nil {
			err = f.Follow(ctx, sock)
		}
		if err != nil {
			f.OnError(err)
		}
		select {
		case <-ctx.Done():
		case <-time.After(resubscribeAfter):
		}
	}
	return nil
}

// Follow reads one subscription and closes it. It returns when ctx is done or the socket fails.
func (f Follower) Follow(ctx context.Context, sock *nl.NetlinkSocket) error {
	defer sock.Close()
	defer context.AfterFunc(ctx, sock.Close)()
	for {
		messages, from, err := sock.Receive()
		switch {
		case ctx.Err() != nil || errors.Is(err, os.ErrClosed):
			return nil
		case errors.Is(err, unix.ENOBUFS):
			f.OnOverflow()
		case err != nil:
			return fmt.Errorf("watch for changes: %w", err)
		case from.Pid != 0: // not from the kernel: any process may send to a netlink socket
		default:
			for _, m := range messages {
				f.OnMessage(m)
			}
		}
	}
}
