package replication

import (
	"context"
	"time"

	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/datapath/flows"
)

// After a failover, the new holder may lack the conntrack entry of a TCP connection. The kernel "picks it up": it creates an
// entry from the pod's next packet, which the agent may have provoked. Until the partner sends, that entry is unreplied, so it
// lasts only minutes and is not replicated. The holder therefore "confirms" the entries picked up soon after it got the VIP, by
// marking them as replied and assured. Later ones are more likely stray packets.

// confirmPauses are the waits before each search for picked-up connections. The agents provoke packets in two rounds. The first
// search comes between the rounds. If the VIP moves again before that search, the unconfirmed entries are not replicated, but
// the second round is still to come and recreates them on the next holder.
var confirmPauses = []time.Duration{3 * time.Second, 7 * time.Second}

// confirmPickups confirms the picked-up connections after each arrival of a VIP, until ctx ends.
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
		for _, e := range pickups {
			e.Status |= conntrack.SeenReply | conntrack.Assured
			if f, ours := p.scope.Flow(&e); ours {
				updates = append(updates, conntrack.Entry{Original: e.Original, Zone: e.Zone, Status: e.Status, Timeout: m.timeouts.Load().Normal(e)})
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
