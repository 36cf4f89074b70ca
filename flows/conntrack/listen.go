package conntrack

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/netlink"
)

// EventKind says what happened to an entry.
type EventKind uint8

// The kinds of event.
const (
	New EventKind = iota + 1
	Updated
	Destroyed
	// Lost belongs to no entry: the socket's buffer overflowed and the kernel dropped events. The receiver must
	// resynchronize by a new Dump.
	Lost
)

// Event is one change of the table. An Updated or Destroyed event has the entry's tuples, zone, status and mark. Its
// timeout and TCP state are zero when the kernel omits them.
type Event struct {
	Kind  EventKind
	Asked bool // this process requested the change
	Entry Entry
}

// Listener receives the events of one zone that match an Interest. To miss nothing, call Listen, then Dump, then Run:
// events wait in the socket meanwhile. Replaying them over the dump gives the true state, because the events of an
// entry are in order.
//
// With net.netfilter.nf_conntrack_events=2, the kernel's default, an entry created before the first listener has no
// events, not even for its end (nf_conntrack_ecache.c). So keep a listener open always, and compare dumps as long as
// older entries live.
//
// The socket must stay out of the Go runtime's poller: the kernel would wake the poller for every event, on the
// processor that forwards the packet, even while no goroutine reads.
type Listener struct {
	sock     *netlink.Socket
	stopFile *os.File // becomes readable when Run is to end
	stopFD   int      // the descriptor of stopFile
	once     sync.Once
	// turn carries Run's callback while Run lasts, and acts as a lock: only the goroutine that took the callback may
	// read the socket.
	turn         chan func([]Event)
	inbox        *inbox
	batch        []Event
	pace         pace
	gatherMillis atomic.Int64 // how long Run lets events gather before it reads again
}

const (
	// receiveBuffer has room for about a second of events at ten thousand new connections a second, in case the
	// listener has to wait for a processor. It takes memory only then.
	receiveBuffer = 32 << 20

	noTimeout = -1

	// maxBatch is the number of events at which a batch is passed on: about as many as gather while many connections
	// begin.
	maxBatch = 1024
)

// Listen subscribes to the events. The caller must close the listener after Run has returned.
func Listen(zone uint16, what Interest) (*Listener, error) {
	sock, err := netlink.Open(netlink.Config{
		Protocol: unix.NETLINK_NETFILTER, Groups: what.groups(), ReceiveBuffer: receiveBuffer, Filter: filter(zone, what), Ports: ownPortsInTurn,
	})
	if err != nil {
		return nil, fmt.Errorf("subscribe to conntrack events: %w", err)
	}
	stopFD, err := unix.Eventfd(0, unix.EFD_CLOEXEC|unix.EFD_NONBLOCK)
	if err != nil {
		_ = sock.Close()
		return nil, fmt.Errorf("create a descriptor to cancel the conntrack event subscription: %w", err)
	}
	return &Listener{
		sock: sock, stopFD: stopFD, stopFile: os.NewFile(uintptr(stopFD), "eventfd"), turn: make(chan func([]Event), 1), inbox: newInbox(),
	}, nil
}

// Close ends the subscription.
func (l *Listener) Close() {
	l.once.Do(func() {
		_ = l.sock.Close()
		_ = l.stopFile.Close()
	})
}

// Run calls each with one batch of events after another until the context ends. A batch is valid only during the call.
// Meanwhile events queue in the socket's buffer, and are Lost when it is full: the kernel never waits.
func (l *Listener) Run(ctx context.Context, each func([]Event)) error {
	defer context.AfterFunc(ctx, func() { _, _ = l.stopFile.Write([]byte{7: 1}) })() // eight bytes, not all zero
	l.turn <- each
	defer func() { <-l.turn }()
	for {
		if err := wait(noTimeout, l.stopFD, l.sock.FD()); err != nil {
			return err
		}
		if ctx.Err() != nil {
			return nil
		}
		if err := l.Flush(ctx); err != nil && ctx.Err() == nil {
			return err
		}
		if err := wait(int(l.gatherMillis.Load()), l.stopFD); err != nil { // only after the read, so that a lone event is not delayed
			return err
		}
	}
}

// Flush returns once every event from before the call has been passed to Run's callback. It reads on the caller's
// goroutine, because Run may have a lower priority and be waiting for a processor.
func (l *Listener) Flush(ctx context.Context) error {
	select {
	case each := <-l.turn:
		defer func() { l.turn <- each }()
		defer func() { l.gatherMillis.Store(l.pace.together(time.Now())) }()
		for more := true; more && ctx.Err() == nil; {
			var err error
			if more, err = l.read(); err != nil {
				l.batch = append(l.batch, Event{Kind: Lost})
			}
			if len(l.batch) > 0 {
				l.pace.note(l.batch, time.Now())
				each(l.batch)
			}
			if err != nil {
				return err
			}
		}
	case <-ctx.Done():
	}
	if ctx.Err() != nil {
		return fmt.Errorf("wait for conntrack events: %w", ctx.Err())
	}
	return nil
}

// wait blocks until one of the descriptors is readable or the timeout expires.
func wait(milliseconds int, fds ...int) error {
	polled := make([]unix.PollFd, 0, 3)
	for _, fd := range fds {
		polled = append(polled, unix.PollFd{Fd: int32(fd), Events: unix.POLLIN})
	}
	for {
		_, err := unix.Poll(polled, milliseconds)
		if err == nil {
			return nil
		}
		if !errors.Is(err, unix.EINTR) {
			return fmt.Errorf("wait for conntrack events: %w", err)
		}
	}
}

// read fills l.batch from the socket. more reports whether the socket may have further events.
func (l *Listener) read() (more bool, err error) {
	l.batch = l.batch[:0]
	for len(l.batch) < maxBatch {
		n, err := l.inbox.receive(l.sock.FD())
		switch {
		case errors.Is(err, unix.EAGAIN):
			return false, nil
		case errors.Is(err, unix.ENOBUFS):
			l.batch = append(l.batch, Event{Kind: Lost})
			continue
		case err != nil:
			return false, fmt.Errorf("receive conntrack events: %w", err)
		}
		for i := range n {
			if err := netlink.Messages(l.inbox.datagram(i), l.appendEvent); err != nil {
				return false, fmt.Errorf("read a conntrack event: %w", err)
			}
		}
	}
	return true, nil
}

func (l *Listener) appendEvent(h netlink.Header, body []byte) error {
	kind, ok := kindOf(h.Type, h.Flags)
	if !ok {
		return nil
	}
	e, err := parse(body)
	if err == nil {
		l.batch = append(l.batch, Event{Kind: kind, Asked: isOwn(h.Port), Entry: e})
	}
	return err
}

// kindOf tells the events apart: a new and an updated entry have the same type of
// message (nf_conntrack_netlink.c, ctnetlink_conntrack_event).
func kindOf(message, flags uint16) (EventKind, bool) {
	switch {
	case message == newEntry && flags&unix.NLM_F_CREATE != 0:
		return New, true
	case message == newEntry:
		return Updated, true
	case message == deleteEntry:
		return Destroyed, true
	}
	return 0, false
}
