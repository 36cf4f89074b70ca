package store

import (
	"context"
	"errors"
	"maps"
	"net/netip"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/dnscache"
	"github.com/sallyport/sallyport/internal/reconcile"
)

// A hostname of a fail-closed route is "unsent" if no holder has sent the node a result for it, as when the route's VIP is
// mistyped. Pods may have resolved it before the route existed, and would use the node's IP. So the agent resolves such a hostname
// itself, and steers those addresses until a holder's result replaces them. They stay out of the caches, so no pod gets them in a
// DNS response, and no holder allows a connection because of them.

const (
	// holderHeadStart is the least time that a holder has for its result before the agent looks a hostname up.
	holderHeadStart = time.Second
	// ownRefresh and ownRetry are the times until the next lookup, after an answer and after none.
	ownRefresh, ownRetry = time.Minute, 5 * time.Second
	// ownKeptFor is how long a result outlasts its route, which may be about to return.
	ownKeptFor = time.Hour
)

// ownResult is what the agent's own lookups have found for a hostname.
type ownResult struct {
	Addrs    []netip.Addr `json:"addresses,omitempty"` // the oldest first; none if DNS says that the name has none
	Answered time.Time    `json:"answered"`
}

// Resolver looks a hostname up. Its error is a dnscache.LookupError if DNS says that the name has no address.
type Resolver interface {
	Resolve(ctx context.Context, name string, family dnscache.Family) (dnscache.Answer, error)
}

// ResolveUnsent runs on an agent, and resolves the unsent hostnames until the context ends.
func (s *Store) ResolveUnsent(ctx context.Context, resolver Resolver) {
	var lookups errgroup.Group
	lookups.SetLimit(mostLookups)
	due := map[string]time.Time{} // by unsent hostname
	reconcile.Every(ctx, holderHeadStart, func(ctx context.Context) {
		unsent := s.unsent()
		maps.DeleteFunc(due, func(host string, _ time.Time) bool { return !unsent[host] })
		for host := range unsent {
			if at, known := due[host]; !known {
				due[host] = time.Now() // the next tick looks it up
			} else if !time.Now().Before(at) && lookups.TryGo(func() error { s.resolveOwn(ctx, host, resolver); return nil }) {
				due[host] = time.Now().Add(ownRetry)
			}
		}
	})
	_ = lookups.Wait() // no lookup returns an error
}

// unsent returns the unsent hostnames that have no recent result of the agent's own.
func (s *Store) unsent() map[string]bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	unsent := map[string]bool{}
	for _, r := range s.Routes {
		for _, d := range r.Destinations {
			mustWait := d.Host != "" && !r.FailOpen
			if mustWait && s.isUnsent(d.Host) && time.Since(s.own[d.Host].Answered) >= ownRefresh {
				unsent[d.Host] = true
			}
		}
	}
	return unsent
}

// isUnsent reports whether a route has the hostname, and no holder has sent a result for it. The caller holds s.mu.
func (s *Store) isUnsent(host string) (unsent bool) {
	_, hasOwn := s.own[host]
	for vip, hosts := range s.hosts {
		if _, ofVIP := slices.BinarySearch(hosts, host); !ofVIP {
			continue
		}
		ofHolder, answered := s.holderCaches[vip]
		saved := !s.awaited[host] && !hasOwn && hasResult(*s.caches[vip], host) // sent to an earlier process
		if saved || (answered && hasResult(ofHolder, host)) {
			return false
		}
		unsent = true
	}
	return unsent
}

// resolveOwn looks an unsent hostname up, and records the result. A wildcard has nothing to look up. Its wait just ends, because
// pods get no address for its names without a holder.
func (s *Store) resolveOwn(ctx context.Context, host string, resolver Resolver) {
	var answer dnscache.Answer
	var err error
	if host[0] != '*' {
		answer, err = resolver.Resolve(ctx, host, dnscache.BothFamilies)
	}
	if ctx.Err() == nil && s.recordOwn(host, answer.Addrs, err == nil || errors.As(err, new(dnscache.LookupError))) {
		s.Changed()
	}
}

// recordOwn records the result of the agent's own lookup, and reports whether the rules must change. Until DNS has answered once,
// any address might be the hostname's, so a failure makes it awaited.
func (s *Store) recordOwn(host string, addrs []netip.Addr, answered bool) (changed bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.isUnsent(host) {
		return false
	}
	before, answeredBefore := s.own[host]
	if !answered {
		changed = !answeredBefore && !s.awaited[host] && !s.holderIsResolving(host)
		if changed {
			s.awaited[host] = true
		}
		return changed
	}
	added := slices.DeleteFunc(addrs, func(a netip.Addr) bool { return slices.Contains(before.Addrs, a) })
	all := slices.Concat(before.Addrs, added)
	s.own[host] = ownResult{Addrs: all[max(0, len(all)-dnscache.MostAddresses):], Answered: time.Now()}
	changed = !answeredBefore || len(added) > 0 || s.awaited[host]
	delete(s.awaited, host)
	return changed
}

// holderIsResolving reports whether a holder that answers has the hostname. Its result is then on the way, if only as a failure.
// The caller holds s.mu.
func (s *Store) holderIsResolving(host string) bool {
	for vip, ofHolder := range s.holderCaches {
		if _, silent := s.silent[vip]; !silent && ofHolder.Names[host] != nil {
			return true
		}
	}
	return false
}

// addOwn adds the results of the agent's own lookups to the addresses to apply. It forgets the old results that no route needs.
// The caller holds s.mu.
func (s *Store) addOwn(names cluster.Names) {
	for host, result := range s.own {
		needed := false
		for vip, hosts := range s.hosts {
			if _, ofVIP := slices.BinarySearch(hosts, host); ofVIP {
				needed = true
				if len(result.Addrs) > 0 {
					names[vip][host] = cluster.SortedAddrs(slices.Concat(names[vip][host], result.Addrs))
				}
			}
		}
		if !needed && time.Since(result.Answered) > ownKeptFor {
			delete(s.own, host)
		}
	}
}
