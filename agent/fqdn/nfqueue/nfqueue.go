// Package nfqueue receives the DNS responses for pods from an NFQUEUE, and tells the kernel to deliver, replace or drop each.
// Package inspector decides which. It holds back a response about a route's hostname until the node's rules send connections to
// the response's addresses through the VIP.
package nfqueue

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"sync"
	"sync/atomic"

	"github.com/florianl/go-nfqueue/v2"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/agent/fqdn/inspector"
	"github.com/sallyport/sallyport/internal/netfilter"
)

const (
	// maxQueued packets may wait for a verdict. The kernel drops further ones.
	// It is twice the number of responses that the inspector may hold back at a time.
	maxQueued = 2 * inspector.MostHeld
	// receiveBuffer has room for maxQueued small packets.
	receiveBuffer = 8 << 20
	maxPacket     = 0xffff
)

// Inspect judges a DNS response from a server to a pod. It may block for a few seconds.
type Inspect func(ctx context.Context, pod, server netip.Addr, message []byte) inspector.Verdict

// Listener gives verdicts on the packets of a queue.
type Listener struct {
	Queue   netfilter.Queue
	Inspect Inspect

	streams streams
	seen    atomic.Bool
}

// Seen reports whether any packet has arrived.
func (l *Listener) Seen() bool { return l.seen.Load() }

// Run listens until the context ends. It calls bound once this process has bound the queue. The verdict clears the fwmark that
// sent the packet to the queue. The rules after the queue can thereby tell an inspected packet from one that passed because no
// process listened.
func (l *Listener) Run(ctx context.Context, bound func()) error {
	// Without the GSO flag the kernel queues single segments with complete checksums, which a verdict can replace.
	queue, err := nfqueue.Open(&nfqueue.Config{
		NfQueue: l.Queue.Number, MaxQueueLen: maxQueued, MaxPacketLen: maxPacket, Copymode: nfqueue.NfQnlCopyPacket,
	})
	if err != nil {
		return fmt.Errorf("open NFQUEUE %d: %w", l.Queue.Number, err)
	}
	var verdicts sync.WaitGroup
	defer verdicts.Wait()
	defer queue.Close()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	if err := errors.Join(queue.SetOption(netlink.NoENOBUFS, true), queue.Con.SetReadBuffer(receiveBuffer)); err != nil {
		return fmt.Errorf("set up NFQUEUE %d: %w", l.Queue.Number, err)
	}
	// The library's callbacks return 0 to continue receiving, and 1 to stop.
	received := func(a nfqueue.Attribute) int {
		if a.PacketID == nil || a.Payload == nil || a.Mark == nil {
			return 0
		}
		l.seen.Store(true)
		judge := l.receive(*a.Payload)
		verdicts.Go(func() {
			judge(ctx, func(accept bool, replacement []byte) {
				verdict, options := nfqueue.NfDrop, []nfqueue.VerdictOption{nfqueue.WithMark(*a.Mark &^ l.Queue.Mark.Mask)}
				if accept {
					verdict = nfqueue.NfAccept
				}
				if replacement != nil {
					options = append(options, nfqueue.WithAlteredPacket(replacement))
				}
				_ = queue.SetVerdictWithOption(*a.PacketID, verdict, options...) // fails only once the socket is closed
			})
		})
		return 0
	}
	failed := func(err error) int {
		// ENOENT answers a verdict on a packet that the kernel has dropped, as it does when a netfilter hook or an interface is
		// removed.
		if errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ENOBUFS) || errors.Is(err, unix.EINTR) {
			return 0
		}
		cancel(fmt.Errorf("read NFQUEUE %d: %w", l.Queue.Number, err))
		return 1
	}
	switch err := queue.RegisterWithErrorFunc(ctx, received, failed); {
	case errors.Is(err, unix.EPERM):
		return fmt.Errorf("another process listens on NFQUEUE %d", l.Queue.Number)
	case errors.Is(err, unix.EINVAL):
		return errors.New("the kernel lacks NETFILTER_NETLINK_QUEUE")
	case err != nil:
		return fmt.Errorf("listen on NFQUEUE %d: %w", l.Queue.Number, err)
	}
	bound()
	<-ctx.Done()
	return context.Cause(ctx)
}

// deliver passes a verdict to the kernel. A replacement is a whole IP packet.
type deliver func(accept bool, replacement []byte)

// receive returns a function that inspects the packet and gives its verdict. That function may block. receive itself does not,
// and must get the packets in the order of their arrival, because it follows TCP streams.
func (l *Listener) receive(raw []byte) func(context.Context, deliver) {
	p, ok := parsePacket(raw)
	if !ok { // the pod's kernel would drop it too
		return func(_ context.Context, verdict deliver) { verdict(false, nil) }
	}
	inspect := func(ctx context.Context, message []byte) inspector.Verdict {
		return l.Inspect(ctx, p.dst.Addr(), p.src.Addr(), message)
	}
	if p.protocol == unix.IPPROTO_TCP {
		return l.streams.streamOf(p).receive(p, inspect)
	}
	return func(ctx context.Context, verdict deliver) {
		// A Late replacement is a SERVFAIL after a timeout. Over UDP it is not sent, because the resolver asks again after a
		// drop. Unsafe means that the original must not be delivered.
		if v := inspect(ctx, p.payload()); v.Replacement != nil && !v.Late {
			verdict(true, p.withPayload(v.Replacement))
		} else {
			verdict(!v.Unsafe, nil)
		}
	}
}
