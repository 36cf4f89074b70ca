package store

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/dnscache"
	"github.com/sallyport/sallyport/host/dnscache/lookup"
	"github.com/sallyport/sallyport/host/holderapi"
)

// Before a pod gets a DNS response for an FQDN destination, the addresses in it must be in nftables on the pod's node and on
// the VIP's holder. The agent sends the response's content (a dnscache.Claim) to the holder with Confirm, and the holder
// resolves the hostname itself with LookUp. It cannot trust the claim, because a pod can choose its DNS server.
//
// Each host has a cache entry (a dnscache.Name) for the hostname. The "applied" entry is the version that its nftables has.

const (
	// claimTimeout limits one request to verify a dnscache.Claim. After that time the holder's lookup continues, and the next
	// request joins it.
	claimTimeout = 500 * time.Millisecond
	// claimRetryAfter is the wait before the next attempt. The VIP may be moving, or its holder may not have the route yet.
	claimRetryAfter = 50 * time.Millisecond
)

// LookUp runs on the holder, and verifies a claim. It resolves the hostname if that may confirm the claim, and returns the
// cache entry once it is in nftables. The entry's Failure says why the lookup failed.
func (s *Store) LookUp(ctx context.Context, vip netip.Addr, claim dnscache.Claim, resolver lookup.Resolver) (dnscache.Name, error) {
	hosts := s.Hosts(vip)
	host := slices.IndexFunc(hosts, func(h string) bool { return cluster.HostMatches(h, claim.Name) })
	if host < 0 {
		return dnscache.Name{}, fmt.Errorf("no EgressRoute with VIP %s has %s", vip, claim.Name)
	}
	var lookupErr error
	// Claims for one name share a lookup. If another claim has started it, it may have begun before this claim's addresses were
	// in DNS. So the loop runs a second time if a lookup is still needed.
	for range 2 {
		var needsLookup bool
		s.Change(vip, func(b *dnscache.Cache) bool { // runs under the lock; the result says whether the cache has changed
			needsLookup = b.NeedsLookup(claim, time.Now())
			return b.RecordQuery(claim.Name, time.Now())
		})
		if !needsLookup {
			break
		}
		var own bool // this call has started the lookup
		select {
		case <-ctx.Done():
			return dnscache.Name{}, ctx.Err()
		case result := <-s.lookups.DoChan(fmt.Sprintln(vip, claim.Name, claim.Via, claim.Family()), func() (any, error) {
			own = true
			// The lookup outlives the request, because the pod will ask again.
			return nil, s.resolve(context.WithoutCancel(ctx), vip, claim, hosts[host], resolver)
		}):
			lookupErr = result.Err
		}
		if own || lookupErr != nil {
			break
		}
	}
	var holderEntry dnscache.Name
	s.Change(vip, func(b *dnscache.Cache) bool {
		if n := b.Names[claim.Name]; n != nil {
			holderEntry = *n
			holderEntry.Addresses, holderEntry.Targets = slices.Clone(n.Addresses), slices.Clone(n.Targets)
		}
		return false
	})
	if lookupErr != nil {
		holderEntry.Failure = lookupErr.Error()
	}
	return holderEntry, s.await(ctx, vip, claim.Name, func(n *dnscache.Name) bool { return caughtUp(n, &holderEntry, claim) })
}

// resolve does the lookup for a claim, and records the result. host is the route's hostname or wildcard that matches the
// claim.
func (s *Store) resolve(ctx context.Context, vip netip.Addr, claim dnscache.Claim, host string, resolver lookup.Resolver) error {
	name := claim.Name
	// Suppose that api.example was a CNAME for old.cdn.example. A pod that has cached that record queries only old.cdn.example,
	// which is then claim.Via. If api.example no longer leads there, resolve old.cdn.example instead.
	if target, known := s.Steered(vip, name).Target(claim.Via); known && !target.Current() {
		name = target.Name
	}
	answer, err := resolver.Resolve(ctx, name, claim.Family())
	s.Change(vip, func(b *dnscache.Cache) (changed bool) {
		switch {
		case err != nil:
			changed = name == claim.Name && b.RecordTargets(name, answer.Targets, time.Now())
		case name == claim.Name:
			changed = b.Add(name, host, answer, time.Now())
		default:
			changed = b.RecordFormerTarget(claim.Name, answer, time.Now())
		}
		b.RecordClaimLookup(claim, err == nil, time.Now())
		return changed
	})
	return err
}

// Confirm runs on an agent, and asks the holder to verify a claim. It returns when this node has applied the holder's cache
// entry for the hostname, which may still lack the claimed addresses. It returns an error if the holder is unreachable or its
// lookup failed.
func (s *Store) Confirm(ctx context.Context, vip netip.Addr, claim dnscache.Claim, holder *holderapi.Client) error {
	for {
		if err := s.checkHolderResponds(vip); err != nil {
			return err
		}
		holderEntry, err := s.claim(ctx, vip, claim, holder)
		if err == nil {
			return holderEntry.Err()
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("ask the holder of %s: %w", vip, err)
		case <-time.After(claimRetryAfter):
		}
	}
}

// claim makes one attempt of Confirm, limited to claimTimeout. The limit is needed because a holder that has just lost the VIP
// never responds, and the next holder may lack the addresses that it found.
func (s *Store) claim(ctx context.Context, vip netip.Addr, claim dnscache.Claim, holder *holderapi.Client) (*dnscache.Name, error) {
	ctx, cancel := context.WithTimeout(ctx, claimTimeout)
	defer cancel()
	holderEntry, err := holder.Confirm(ctx, claim)
	if err != nil {
		return nil, err
	}
	return holderEntry, s.await(ctx, vip, claim.Name, func(n *dnscache.Name) bool { return caughtUp(n, holderEntry, claim) })
}

// checkHolderResponds returns an error if the VIP's holder has not answered for silenceGrace.
func (s *Store) checkHolderResponds(vip netip.Addr) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if d, is := s.silent[vip]; is && time.Since(d.since) > silenceGrace {
		return fmt.Errorf("ask the holder of %s: %s", vip, d.why)
	}
	return nil
}

// caughtUp reports whether this host's nftables has enough of the holder's entry, so that the pod may get its response. n is this
// host's applied entry. It must have:
//
//   - the addresses that DNS currently returns to the holder;
//   - those of the claim's addresses and CNAME targets that the holder has confirmed.
func caughtUp(n, holderEntry *dnscache.Name, claim dnscache.Claim) bool {
	now := time.Now()
	isUnconfirmed := func(target string) bool { return !holderEntry.HasTargets([]string{target}) }
	targets := slices.DeleteFunc(slices.Clone(claim.Targets), isUnconfirmed)
	// MayOffer is true for an address that the holder has, and that is not about to expire.
	mustNotOffer := func(a netip.Addr) bool { return !holderEntry.MayOffer(a, now) }
	addrs := slices.DeleteFunc(slices.Concat(holderEntry.Current(dnscache.BothFamilies), claim.Addrs), mustNotOffer)
	// Confirms rejects an entry without addresses, so it is skipped if the holder has none.
	return n.HasTargets(targets) && (len(holderEntry.Addresses) == 0 || n.Confirms(dnscache.Claim{Addrs: addrs}, now))
}

// await waits until wanted returns true for the hostname's applied entry, as Steered returns it.
func (s *Store) await(ctx context.Context, vip netip.Addr, name string, wanted func(*dnscache.Name) bool) error {
	for {
		_, _, updated := s.AppliedCache(vip) // closed when nftables gets a new version
		if wanted(s.Steered(vip, name)) {
			return nil
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("the addresses of %s are not in nftables yet: %w", name, ctx.Err())
		case <-updated:
		}
	}
}

// Steered returns a hostname's cache entry, or nil, with only the addresses that a pod can reach through the VIP. Those are the
// ones that both this node and the holder have in nftables. If only this node still has an address, it sends the packets to the
// holder, which rejects them.
func (s *Store) Steered(vip netip.Addr, name string) *dnscache.Name {
	s.mu.Lock()
	own := s.appliedCaches[vip].Names[name]
	holderCache, hasHolderCache := s.holderCaches[vip]
	s.mu.Unlock()
	ofHolder := holderCache.Names[name]
	switch {
	case !hasHolderCache: // this is the holder, or no holder has answered yet
		return own
	case own == nil || ofHolder == nil:
		return nil
	}
	common := *ofHolder
	common.Targets = own.Targets
	common.Addresses = nil
	for _, a := range ofHolder.Addresses {
		if inKernel, is := own.Find(a.Addr); is {
			// Last is when DNS last returned an address, and zero while it still does ("current"). The holder may have newer
			// addresses, which are not in this node's kernel yet. So an address that is current here stays current.
			if inKernel.Current() {
				a.Last = time.Time{}
			}
			common.Addresses = append(common.Addresses, a)
		}
	}
	return &common
}

// LeadingTo returns the applied hostnames whose CNAME chain contains the target.
func (s *Store) LeadingTo(target string) []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.hostsByCNAMETarget[target]
}
