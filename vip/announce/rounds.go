package announce

import (
	"context"
	"net/netip"
	"slices"
	"time"

	"github.com/sallyport/sallyport/internal/reconcile"
	"github.com/sallyport/sallyport/vip/layer2"
)

// This file announces the addresses of a block, a CIDR of further egress IPs that moves with a VIP. A round sends one
// gratuitous ARP or neighbour advertisement for each address in use, at the VIP's pace= rate.

// roundPauses are the pauses after the first rounds of a block's announcements. Later rounds follow after roundEvery.
var roundPauses = []time.Duration{time.Second, 4 * time.Second}

const (
	roundEvery = 5 * time.Minute
	// catchUp limits the burst that follows a late timer: paced makes up for at most this much lost time.
	catchUp = 10 * time.Millisecond
)

// RoundDuration returns how long a new holder needs to announce each address once. It is 0 for a nil Block.
func (b *Block) RoundDuration() time.Duration {
	if b == nil {
		return 0
	}
	return b.vip.AnnounceDuration(len(b.inUse()))
}

// announce announces the block's addresses in rounds until the context ends. e is the VIP with its interface. An address that
// comes into use is announced at once, because a neighbour may still have an earlier holder's MAC for it.
func (b *Block) announce(ctx context.Context, e layer2.InterfaceAddr) {
	b.setInterfaceAddr(&e)
	defer b.setInterfaceAddr(nil)
	for round := 0; ctx.Err() == nil; round++ {
		announced := b.announceNew(ctx, e, round, nil)
		pause := roundEvery
		if round < len(roundPauses) {
			pause = roundPauses[round]
		}
		pauseCtx, cancel := context.WithTimeout(ctx, pause)
		for pauseCtx.Err() == nil {
			select {
			case <-pauseCtx.Done():
			case <-b.changed:
				announced = b.announceNew(ctx, e, round, announced)
			}
		}
		cancel()
	}
}

// announceNew announces the addresses in use that are not in the sorted list announced. It returns all
// addresses in use, sorted.
func (b *Block) announceNew(ctx context.Context, e layer2.InterfaceAddr, round int, announced []netip.Addr) []netip.Addr {
	all := b.inUse()
	var failure error
	paced(ctx, b.vip.AnnounceDuration(1), slices.DeleteFunc(slices.Clone(all), func(a netip.Addr) bool {
		_, was := slices.BinarySearchFunc(announced, a, netip.Addr.Compare)
		return was
	}), func(a netip.Addr) {
		if !b.announcer.fence.IsOpen(e.Addr) { // the lease has lapsed, so another gateway may hold the VIP
			return
		}
		if err := b.announcer.host.AnnounceFor(e, a, round); err != nil { // rounds alternate between two forms of ARP
			failure = err
		}
	})
	if failure != nil {
		b.announcer.log.Warn("cannot announce the VIP", "vip", e.Addr, "block", b.vip.Block, "interface", e.Interface, "error", failure)
	}
	slices.SortFunc(all, netip.Addr.Compare)
	return all
}

// paced calls send for one address in each interval, until the context ends.
func paced(ctx context.Context, interval time.Duration, addrs []netip.Addr, send func(netip.Addr)) {
	due := time.Now()
	for _, a := range addrs {
		if ctx.Err() != nil {
			return
		}
		send(a)
		due = due.Add(interval + max(0, time.Since(due)-catchUp))
		if wait := time.Until(due); wait > 0 {
			reconcile.Pause(ctx, wait)
		}
	}
}
