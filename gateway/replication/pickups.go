package replication

import (
	"context"
	"time"

	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/datapath/flows"
)

// After a failover, the new holder may lack the conntrack entry of a TCP connection. The agents therefore make the pods send an
// ACK, and the kernel "picks up" the connection: it creates an entry from that packet. Until the partner sends something, the
// entry is unreplied, so it lasts only minutes and is not replicated. An idle connection would then break.
//
// The holder therefore "confirms" such entries, by marking them as replied and assured. It does so only in the seconds after it
// has got a VIP, because later pickups are more likely stray packets.

// confirmPauses are the waits before each search for picked-up connections, so the searches come 3 s and 10 s after this gateway
// has got a VIP. The agents make the pods send ACKs twice, once before the first search and once after it. If the VIP moves again
// before that search, the unconfirmed entries are lost, but the second round of ACKs recreates them on the next holder.
var confirmPauses = []time.Duration{3 * time.Second, 7 * time.Second}

// confirmPickups confirms the picked-up connections whenever this gateway becomes the holder of a VIP, until ctx ends.
func (m *Mirror) confirmPickups(ctx context.Context) {
	var next <-chan time.Time
	var pauses []time.Duration
	for {
		select {
		case <-ctx.Done():
			return
		case <-m.becameHolder:
			pauses = confirmPauses
		case <-next:
			if err := m.confirm(); err != nil {
				m.log.Warn("idle connections that were recovered after a failover may expire early", "error", err)
			}
			pauses = pauses[1:]
		}
		if len(pauses) > 0 {
			next = time.After(pauses[0])
		}
	}
}

// confirm makes the picked-up connections of the VIPs that are held here ordinary ones, and sends them to the standbys.
func (m *Mirror) confirm() error {
	pickups, err := conntrack.Filter{Zone: m.Zone}.Dump((*conntrack.Entry).PickedUp)
	if err != nil {
		return err
	}
	for _, p := range m.replicators {
		if p.publisher.feed.Load() == nil { // this gateway does not hold that VIP
			continue
		}
		var updates []conntrack.Entry
		var changes []flows.Change
		// An ended connection must stay unreplied. Otherwise it looks as if it worked again, and its agent does not reset it.
		for _, e := range m.WithoutEnded(p.scope.VIP, pickups) {
			e.Status |= conntrack.SeenReply | conntrack.Assured
			if f, ours := p.scope.Flow(&e); ours {
				updates = append(updates, conntrack.Entry{
					Original: e.Original, Zone: e.Zone, Status: e.Status, Timeout: m.timeouts.Load().Normal(e),
				})
				changes = append(changes, flows.Change{Op: flows.Put, Flow: f})
			}
		}
		if err := conntrack.UpdateAll(updates); err != nil {
			return err
		}
		p.publisher.inject(changes)
	}
	return nil
}
