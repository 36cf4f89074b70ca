package layer2

import (
	"context"
	"slices"
	"sync"
	"time"
)

// maxARPPerSecond is the rate limit of an interface. Every ARP frame that this package sends counts towards it, but only those
// that go through SendRateLimited wait for it. A switch with dynamic ARP inspection usually shuts down a port that sends more
// than 15 a second. The other 5 are left for the requests to next hops and for the kernel's own.
const maxARPPerSecond = 10

// arpLimiter limits the rate of ARP frames on one interface.
type arpLimiter struct {
	waitQueue chan struct{} // capacity 1: a lock that a context can interrupt

	mu   sync.Mutex
	sent []time.Time // of the last maxARPPerSecond frames, the oldest first
}

func newARPLimiter() *arpLimiter { return &arpLimiter{waitQueue: make(chan struct{}, 1)} }

func (h *Host) arpLimiterOf(index int) *arpLimiter {
	p, _ := h.arpLimiters.LoadOrStore(index, newARPLimiter())
	return p.(*arpLimiter)
}

// SendRateLimited waits until the rate limit of e's interface has room for the given number of ARP frames, and then calls send.
// It does not call send if the context ends first. IPv6 VIPs, and routed VIPs (which are announced only inside a VXLAN
// network), do not wait, because no switch inspects their frames as ARP.
func (h *Host) SendRateLimited(ctx context.Context, e InterfaceAddr, frames int, send func()) {
	if e.Addr.Is6() || e.Routed {
		send()
		return
	}
	h.arpLimiterOf(e.Index).waitAndSend(ctx, frames, send)
}

func (p *arpLimiter) waitAndSend(ctx context.Context, frames int, send func()) {
	select {
	case p.waitQueue <- struct{}{}:
		defer func() { <-p.waitQueue }()
	case <-ctx.Done():
		return
	}
	for wait := p.untilRoom(frames); wait > 0; wait = p.untilRoom(frames) {
		select {
		case <-time.After(wait):
		case <-ctx.Done():
			return
		}
	}
	send()
}

// untilRoom returns how long it takes until enough earlier frames are a second old, so that the new ones fit.
func (p *arpLimiter) untilRoom(frames int) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	excess := len(p.sent) + frames - maxARPPerSecond
	if excess <= 0 {
		return 0
	}
	return time.Until(p.sent[excess-1].Add(time.Second))
}

func (p *arpLimiter) recordFrame() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.sent) == maxARPPerSecond {
		p.sent = slices.Delete(p.sent, 0, 1)
	}
	p.sent = append(p.sent, time.Now())
}
