// Package semaphore is a semaphore with a total limit and a limit for each client, so that no client takes all places.
package semaphore

import (
	"context"
	"net/netip"
	"sync"
)

// Semaphore is a limited number of places for clients, which are identified by address.
type Semaphore struct {
	all, each int

	mu    sync.Mutex
	taken int
	from  map[netip.Addr]int
	freed chan struct{} // closed when a place becomes free
}

// New returns Semaphore with a limit of all in total, and of each for one address.
func New(all, each int) *Semaphore {
	return &Semaphore{all: all, each: each, from: map[netip.Addr]int{}, freed: make(chan struct{})}
}

// Acquire takes a place until leave is called. It returns nil if none is free. Calling leave again has no effect.
func (p *Semaphore) Acquire(client netip.Addr) (release func()) {
	release, _ = p.acquire(client.Unmap())
	return release
}

// Wait is like Acquire, but waits for a free place. It returns nil if the context ends first.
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
	if p.taken >= p.all || p.from[client] >= p.each {
		return nil, p.freed
	}
	p.taken++
	p.from[client]++
	return sync.OnceFunc(func() { p.release(client) }), nil
}

func (p *Semaphore) release(client netip.Addr) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.taken--
	if p.from[client]--; p.from[client] == 0 {
		delete(p.from, client)
	}
	close(p.freed)
	p.freed = make(chan struct{})
}
