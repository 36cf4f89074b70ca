package gossip

import (
	"context"
	"math/rand/v2"
	"net"
	"net/netip"
	"reflect"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"
)

// If two members have the same name by mistake, names.go decides which of them is heard. It must first know that both exist. A
// received datagram does not prove that: somebody without the gossip key may have recorded it earlier, and replayed it. So this
// file pings the address.

const (
	// answerValidFor is how long an answered ping proves that a member is there (3 s). silenceValidFor is how long an unanswered
	// one proves that it is not (1 s). Both reuse times of names.go.
	answerValidFor, silenceValidFor = muteFor, nameBoundFor
	// pingTimeout is how long a member is pinged before it counts as silent.
	pingTimeout = nameBoundFor
)

// namedAddr is a member's name and an address that uses it.
type namedAddr struct {
	name string
	addr netip.AddrPort
}

// pingResults has the pings that runPings is asked to send, and the results of earlier ones.
type pingResults struct {
	requests chan namedAddr
	found    map[namedAddr]pingResult
}

type pingResult struct {
	pending, answered bool
	until             time.Time // when the result expires
}

func newPingResults() pingResults {
	return pingResults{requests: make(chan namedAddr, maxPeers), found: map[namedAddr]pingResult{}}
}

// lookup reports whether a member is at the address, and whether that is known yet. If it is not known, lookup requests
// a ping. It never blocks.
func (p pingResults) lookup(c namedAddr, now time.Time) (answered, known bool) {
	last := p.found[c]
	if now.Before(last.until) {
		return last.answered, true
	}
	if !last.pending && len(p.found) < maxPeers {
		select {
		case p.requests <- c:
			p.found[c] = pingResult{pending: true}
		default:
		}
	}
	return false, false
}

func (p pingResults) forget(now time.Time) {
	for c, last := range p.found {
		if !last.pending && !now.Before(last.until) {
			delete(p.found, c)
		}
	}
}

// runPings pings the members that lookup asks about, until ctx ends.
func (g *Gossip) runPings(ctx context.Context, list *memberlist.Memberlist, tasks *sync.WaitGroup) {
	for {
		select {
		case <-ctx.Done():
			return
		case c := <-g.pings.requests:
			tasks.Go(func() {
				found := pingResult{answered: answers(ctx, list, c), until: time.Now().Add(silenceValidFor)}
				if found.answered {
					found.until = time.Now().Add(answerValidFor)
				}
				g.mu.Lock()
				defer g.mu.Unlock()
				g.pings.found[c] = found
			})
		}
	}
}

// answers reports whether a member of that name answers at the address. All versions answer memberlist's pings.
func answers(ctx context.Context, list *memberlist.Memberlist, c namedAddr) bool {
	for began := time.Now(); ctx.Err() == nil && time.Since(began) < pingTimeout; {
		randomizeSequence(list)
		if _, err := list.Ping(c.name, net.UDPAddrFromAddrPort(c.addr)); err == nil {
			return true
		}
	}
	return false
}

// randomizeSequence gives memberlist's next ping a random sequence number. memberlist itself counts from 0, so a
// recorded answer could be replayed too.
func randomizeSequence(list *memberlist.Memberlist) {
	number := reflect.ValueOf(list).Elem().FieldByName("sequenceNum").Addr().UnsafePointer()
	atomic.StoreUint32((*uint32)(number), rand.Uint32())
}
