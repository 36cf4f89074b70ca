package store

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/dnscache"
	"github.com/sallyport/sallyport/host/dnscache/lookup"
	"github.com/sallyport/sallyport/host/holderapi"
	"github.com/sallyport/sallyport/internal/reconcile"
)

// Each VIP has a DNS cache with the addresses of its routes' hostnames. The VIP's holder resolves the hostnames (Refresh). Agents
// and standby gateways copy the holder's cache (Follow).

const (
	// mostLookups is how many names of one VIP are resolved at a time.
	mostLookups = 32
	// retryAfter is the wait after a failed request to the holder.
	retryAfter = 500 * time.Millisecond
	// silenceGrace is how long a holder may fail to answer before that is a problem: no gateway answers at a VIP while it moves.
	silenceGrace = 15 * time.Second
)

// silence records since when and why a holder has not answered.
type silence struct {
	since time.Time
	why   string
}

// Refresh runs on the holder. It resolves each hostname of a VIP whenever it is due, until the context ends.
func (s *Store) Refresh(ctx context.Context, vip netip.Addr, resolver lookup.Resolver) {
	s.noteAnswer(vip, nil) // this gateway is the holder now, so forget the silence of an earlier one
	answered, slots := reconcile.NewSignal(), make(chan struct{}, mostLookups)
	var lookups sync.WaitGroup
	defer lookups.Wait()
	for {
		s.mu.Lock()
		hostsChanged := s.hostsChanged
		var due []string
		next := time.Now().Add(forgetEvery) // when to look again if the VIP has no cache
		if cache := s.caches[vip]; cache != nil {
			due, next = cache.TakeDue(time.Now())
		}
		s.mu.Unlock()
		for _, name := range due {
			lookups.Go(func() {
				slots <- struct{}{}
				defer func() { <-slots }()
				answer, err := resolver.Resolve(ctx, name, dnscache.BothFamilies)
				if ctx.Err() != nil {
					return
				}
				s.Change(vip, func(cache *dnscache.Cache) bool {
					if err != nil {
						// Even a failed lookup may have found CNAME targets, by which the agents recognize DNS responses.
						changed := cache.RecordTargets(name, answer.Targets, time.Now())
						return cache.RecordFailure(name, err.Error(), time.Now()) || changed
					}
					return cache.RecordAnswer(name, answer, time.Now())
				})
				answered.Kick()
			})
		}
		select {
		case <-ctx.Done():
			return
		case <-hostsChanged:
		case <-answered:
		case <-time.After(time.Until(next)):
		}
	}
}

// Follow merges each new cache of the VIP's holder into the store, until the context ends.
func (s *Store) Follow(ctx context.Context, vip netip.Addr, holder *holderapi.Client) {
	defer func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.holderCaches, vip)
	}()
	for pause := time.Duration(0); ctx.Err() == nil; {
		holderCache, err := holder.Next(ctx)
		if ctx.Err() != nil {
			return
		}
		s.noteAnswer(vip, err)
		// After a failure, retry. The first pause is 0, because the first failure is usually a TCP reset from a new holder.
		if err != nil {
			select {
			case <-ctx.Done():
			case <-time.After(pause):
			}
			pause = retryAfter
			continue
		}
		if pause = 0; holderCache != nil { // nil: the long poll has ended without a change
			s.Change(vip, func(cache *dnscache.Cache) bool {
				s.holderCaches[vip] = *holderCache
				// A pod's DNS response may be waiting for the holder to confirm an address. If that address is already in
				// nftables, no further change would wake the waiter.
				s.wakeWaiters()
				changed := cache.Merge(*holderCache, time.Now())
				changed = s.endWaits(vip, *holderCache) || changed // unmarks the hostnames that awaited their first result
				return cache.SetHosts(s.hosts[vip]) || changed     // drops the names that no route here has
			})
		}
	}
}

// noteAnswer records whether the VIP's holder answered; a nil err means that it did.
func (s *Store) noteAnswer(vip netip.Addr, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err == nil {
		delete(s.silent, vip)
		return
	}
	record, was := s.silent[vip]
	if !was {
		record.since = time.Now()
	}
	record.why = err.Error()
	s.silent[vip] = record
}

// Problems returns a problem for each VIP whose holder has not answered for silenceGrace.
func (s *Store) Problems() (problems []cluster.Problem) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, vip := range slices.SortedFunc(maps.Keys(s.silent), netip.Addr.Compare) {
		if record := s.silent[vip]; s.hosts[vip] != nil && time.Since(record.since) > silenceGrace {
			problems = append(problems, cluster.NamesNotReceived.OnField(cluster.KindVIP.Named(vip.String()),
				"--names-port", fmt.Sprintf(
					"its holder has not sent this node the addresses of FQDN destinations since %s, so the last addresses stay in effect: "+
						"%s; "+
						"allow TCP to that port of the VIP",
					record.since.Format(time.TimeOnly), record.why)))
		}
	}
	return problems
}
