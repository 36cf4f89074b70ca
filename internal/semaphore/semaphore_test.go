package semaphore

import (
	"context"
	"net/netip"
	"testing"
	"testing/synctest"
)

var greedy, modest = netip.MustParseAddr("198.51.100.7"), netip.MustParseAddr("198.51.100.8")

func TestOneClientLeavesPlacesToOthers(t *testing.T) {
	p := New(3, 2)
	first, second := p.Acquire(greedy), p.Acquire(netip.MustParseAddr("::ffff:198.51.100.7"))
	if first == nil || second == nil || p.Acquire(greedy) != nil {
		t.Fatal("one client has not just its two places")
	}
	if p.Acquire(modest) == nil {
		t.Error("another has none")
	}
	if p.Acquire(netip.MustParseAddr("198.51.100.9")) != nil {
		t.Error("there are more places than three")
	}
	first()
	first()
	if p.Acquire(greedy) == nil || p.Acquire(greedy) != nil {
		t.Error("who left one place has not just one more")
	}
}

func TestAPlaceIsWaitedFor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := New(9, 1)
		release := p.Acquire(greedy)
		got := make(chan bool, 1)
		wait := func(ctx context.Context) { got <- p.Wait(ctx, greedy) != nil }
		go wait(t.Context())
		synctest.Wait()
		if len(got) > 0 {
			t.Fatal("nobody has left")
		}
		release()
		if !<-got {
			t.Error("a place that is free is not given")
		}
		ctx, cancel := context.WithCancel(t.Context())
		go wait(ctx)
		cancel()
		if <-got {
			t.Error("a place was given that is another's")
		}
	})
}
