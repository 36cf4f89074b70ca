package relay

import (
	"errors"
	"maps"
	"time"

	"github.com/sallyport/sallyport/internal/netfilter/nft/wire"
	"github.com/sallyport/sallyport/vip"
)

// expectFor is how long a successor's neighbours may take to answer.
const expectFor = 500 * time.Millisecond

// Expect enlarges the neighbour queues of a successor for a moment. Call it before the VIP is announced. The packets that have
// waited at the old holder then arrive at once, and a standby may not have resolved the router or the pods' nodes.
func (r *Relay) Expect(v vip.VIP) error { return r.of(v.Addr).expect(v) }

// expect adds no chain, because packets are waiting and hooks are slow to change.
func (f *familyRelay) expect(v vip.VIP) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	found, findErr := f.host.InterfaceAddrs(v)
	var ends []end
	for _, e := range found {
		ends = append(ends, end{InterfaceAddr: e})
	}
	sizes, err := f.queueSizes(ends)
	if err := errors.Join(findErr, err); err != nil {
		return err
	}
	maps.Copy(sizes, f.savedSizes) // those queues are enlarged already
	if len(sizes) > len(f.savedSizes) {
		var tx wire.Transaction
		tx.EnsureTable(f.table())
		tx.AddSet(f.table(), queuesMap)
		f.saveQueues(&tx, sizes)
		if err := f.nft.Commit(&tx); err != nil {
			return err
		}
		f.enlargeQueues(sizes)
	}
	if f.expecting == nil {
		f.expecting = time.AfterFunc(expectFor, f.stopExpecting)
	}
	f.expecting.Reset(expectFor)
	return nil
}

func (f *familyRelay) stopExpecting() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.expecting == nil {
		return
	}
	f.expecting.Stop()
	f.expecting = nil
	if err := f.removeIfUnused(); err != nil {
		f.log.Warn("cannot remove the handover relay, it stays until the next start", "error", err)
	}
}
