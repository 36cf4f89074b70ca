// Package semaphore limits concurrent work, in total and for each client, so that one client cannot use up the total.
package semaphore

import (
	"context"
	"net/netip"
	"sync"
)

// Semaphore has a limited number of slots for clients, which are identified by address.
type Semaphore struct {
	total, perClient int

	mu      sync.Mutex
	taken   int
	takenBy map[netip.Addr]int
	freed   chan struct{} // closed when a slot becomes free
}

// New returns a Semaphore with total slots, of which one address can have at most perClient.
func New(total, perClient int) *Semaphore {
	return &Semaphore{total: total, perClient: perClient, takenBy: map[netip.Addr]int{}, freed: make(chan struct{})}
}

// Acquire takes a slot until release is called. It returns nil if no slot is free. Calling release again has no effect.
func (p *Semaphore) Acquire(client netip.Addr) (release func()) {
	release, _ = p.acquire(client.Unmap())
	return release
}

// Wait is like Acquire, but waits for a free slot. It returns nil if the context ends first.
func (p *Semaphore) Wait(ctx context.Context, client netip.Addr) (release func()) {
	for {
		release, freed := p.acquire(client.Unmap())
		if release != nil {
			return release
		}
		select {
		case <-freed:
		case <-ctx.Done():
			return nil
		}
	}
}

func (p *Semaphore) acquire(client netip.Addr) (release func(), freed <-chan struct{}) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.taken >= p.total || p.takenBy[client] >= p.perClient {
		return nil, p.freed
	}
	p.taken++
	p.takenBy[client]++
	return sync.OnceFunc(func() { p.release(client) }), nil
}

func (p *Semaphore) release(client netip.Addr) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.taken--
	if p.takenBy[client]--; p.takenBy[client] == 0 {
		delete(p.takenBy, client)
	}
	close(p.freed)
	p.freed = make(chan struct{})
}
