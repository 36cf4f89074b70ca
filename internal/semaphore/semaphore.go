// Package semaphore is a semaphore with a total limit and a limit for each client, so that no client takes all places.
package semaphore

import (
	"context"
	"net/netip"
	"sync"
)

// Places is a limited number of places for clients, which are identified by address.
type Places struct {
	all, each int

	mu    sync.Mutex
	taken int
	from  map[netip.Addr]int
	freed chan struct{} // closed when a place becomes free
}

// New returns Places with a limit of all in total, and of each for one address.
func New(all, each int) *Places {
	return &Places{all: all, each: each, from: map[netip.Addr]int{}, freed: make(chan struct{})}
}

// Take takes a place until leave is called. It returns nil if none is free. Calling leave again has no effect.
func (p *Places) Take(client netip.Addr) (leave func()) {
	leave, _ = p.take(client.Unmap())
	return leave
}

// Wait is like Take, but waits for a free place. It returns nil if the context ends first.
func (p *Places) Wait(ctx context.Context, client netip.Addr) (leave func()) {
	for {
		leave, freed := p.take(client.Unmap())
		if leave != nil {
			return leave
		}
		select {
		case <-freed:
		case <-ctx.Done():
			return nil
		}
	}
}

func (p *Places) take(client netip.Addr) (leave func(), freed <-chan struct{}) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.taken >= p.all || p.from[client] >= p.each {
		return nil, p.freed
	}
	p.taken++
	p.from[client]++
	return sync.OnceFunc(func() { p.leave(client) }), nil
}

func (p *Places) leave(client netip.Addr) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.taken--
	if p.from[client]--; p.from[client] == 0 {
		delete(p.from, client)
	}
	close(p.freed)
	p.freed = make(chan struct{})
}
