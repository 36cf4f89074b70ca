package relay

import (
	"errors"
	"maps"
	"time"

	"github.com/sallyport/sallyport/internal/netfilter/nft/wire"
	"github.com/sallyport/sallyport/vip"
)

// takeoverWindow is how long a new holder's neighbours may take to answer ARP or NDP.
const takeoverWindow = 500 * time.Millisecond

// PrepareTakeover runs on the gateway that receives a VIP in a handover, before it announces the VIP. It enlarges the kernel's
// queues for unresolved neighbours (unres_qlen_bytes) for takeoverWindow. The packets that have waited at the old holder arrive
// all at once, and the new holder may not have resolved the MACs of the router or of the pods' nodes yet. With the usual queue
// size, the kernel could drop those packets.
func (r *Relay) PrepareTakeover(v vip.VIP) error { return r.of(v.Addr).prepareTakeover(v) }

// prepareTakeover saves the original queue sizes in a map in the relay's nftables table, so that a later process can restore
// them if this one dies. It creates the table only for that map. It adds no chain, because packets are waiting, and changing
// netfilter's hooks is slow.
func (f *familyRelay) prepareTakeover(v vip.VIP) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	found, findErr := f.host.InterfaceAddrs(v)
	var addrs []movingAddr
	for _, e := range found {
		addrs = append(addrs, movingAddr{InterfaceAddr: e})
	}
	sizes, err := f.queueSizes(addrs)
	if err := errors.Join(findErr, err); err != nil {
		return err
	}
	maps.Copy(sizes, f.savedSizes)      // for a queue that is enlarged already, keep the size from before
	if len(sizes) > len(f.savedSizes) { // some queue is not enlarged yet
		var tx wire.Transaction
		tx.EnsureTable(f.table())
		tx.AddSet(f.table(), queuesMap)
		f.saveQueues(&tx, sizes)
		if err := f.nft.Commit(&tx); err != nil {
			return err
		}
		f.enlargeQueues(sizes)
	}
	if f.takeoverTimer == nil {
		f.takeoverTimer = time.AfterFunc(takeoverWindow, f.endTakeover)
	}
	f.takeoverTimer.Reset(takeoverWindow)
	return nil
}

// endTakeover restores the queue sizes and removes the table, unless a handover still uses it.
func (f *familyRelay) endTakeover() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.takeoverTimer == nil {
		return
	}
	f.takeoverTimer.Stop()
	f.takeoverTimer = nil
	if err := f.removeIfUnused(); err != nil {
		f.log.Warn("cannot remove the handover relay, it stays until the next start", "error", err)
	}
}
