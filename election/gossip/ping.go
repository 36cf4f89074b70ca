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

// If two members have the same name by mistake, names.go decides whose messages count. It must first know that both really run. A
// received datagram does not prove that: even somebody without the gossip key can record one and replay it later. So this file
// pings the address of each of the two.

const (
	// answerValidFor is how long an answered ping proves that a member is there (3 s). silenceValidFor is how long an unanswered
	// one proves that it is not (1 s). The values are borrowed from constants in names.go.
	answerValidFor, silenceValidFor = muteFor, nameBoundFor
	// pingTimeout is how long a member is pinged before it counts as silent (1 s).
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

// answers reports whether a member of that name answers at the address. It uses memberlist's own ping, which every
// version of Sallyport answers.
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
// recorded answer could otherwise match a later ping. The counter is unexported, hence the reflection.
func randomizeSequence(list *memberlist.Memberlist) {
	number := reflect.ValueOf(list).Elem().FieldByName("sequenceNum").Addr().UnsafePointer()
	atomic.StoreUint32((*uint32)(number), rand.Uint32())
}
