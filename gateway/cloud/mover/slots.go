package mover

import (
	"context"
	"net/netip"
	"sync"
	"time"
)

const (
	// maxConcurrent is how many normal runs of the mover program, which calls the cloud's API, may be in progress at once. As
	// many slow runs may be in progress besides. The limit bounds the memory that a failover of many VIPs takes.
	maxConcurrent = 4
	// slowAfter is the duration after which a run counts as slow.
	slowAfter = 2 * time.Second
)

// slots limits the runs for all VIPs. Slow runs have slots of their own, so that movers that hang do not hold up the others.
type slots struct {
	normal, slow chan struct{}
	hung         sync.Map // the VIPs whose last run timed out
}

func newSlots() *slots {
	return &slots{normal: make(chan struct{}, maxConcurrent), slow: make(chan struct{}, maxConcurrent)}
}

// take waits for a slot for a run for the VIP addr: a slow one if its last run timed out. The caller calls free when the run
// has ended.
func (s *slots) take(ctx context.Context, addr netip.Addr) (free func(timedOut bool), err error) {
	slot := s.normal
	if _, hung := s.hung.Load(addr); hung {
		slot = s.slow
	}
	select {
	case slot <- struct{}{}:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	ended := make(chan struct{})
	go s.hold(slot, ended)
	return func(timedOut bool) {
		if timedOut {
			s.hung.Store(addr, true)
		} else if ctx.Err() == nil { // a cancelled run proves nothing
			s.hung.Delete(addr)
		}
		close(ended)
	}, nil
}

// hold keeps a slot until the run has ended. After slowAfter it trades a normal slot for a slow one, as soon as one is free.
func (s *slots) hold(slot, ended chan struct{}) {
	select {
	case <-ended:
	case <-time.After(slowAfter):
	}
	if slot == s.normal {
		select {
		case <-ended:
		case s.slow <- struct{}{}:
			<-s.normal
			slot = s.slow
		}
	}
	<-ended
	<-slot
}
