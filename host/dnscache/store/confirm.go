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

const (
	// claimTimeout limits one attempt at a claim. The holder's lookup goes on, and the next attempt joins it.
	claimTimeout = 500 * time.Millisecond
	// claimRetryAfter is the wait before the next attempt. The VIP may be moving, or its holder may not have the route yet.
	claimRetryAfter = 50 * time.Millisecond
)

// LookUp is the holder's side of a claim. It looks the name up if that may confirm the claim, and returns the name's
// record once it is in effect. The record's Trouble says why the lookup failed.
func (s *Store) LookUp(ctx context.Context, vip netip.Addr, claim dnscache.Claim, resolver lookup.Resolver) (dnscache.Name, error) {
	hosts := s.Hosts(vip)
	host := slices.IndexFunc(hosts, func(h string) bool { return cluster.HostTakes(h, claim.Name) })
	if host < 0 {
		return dnscache.Name{}, fmt.Errorf("no EgressRoute with VIP %s has %s", vip, claim.Name)
	}
	var failed error
	// Claims for one name share a lookup. The first may have begun before this claim's addresses were in DNS.
	for range 2 {
		var needed bool
		s.Change(vip, func(b *dnscache.Cache) bool {
			needed = b.NeedsLookup(claim, time.Now())
			return b.Ask(claim.Name, time.Now())
		})
		if !needed {
			break
		}
		var own bool
		select {
		case <-ctx.Done():
			return dnscache.Name{}, ctx.Err()
		case result := <-s.lookups.DoChan(fmt.Sprintln(vip, claim.Name, claim.Via, claim.Family()), func() (any, error) {
			own = true
			return nil, s.resolve(context.WithoutCancel(ctx), vip, claim, hosts[host], resolver) // the pod will ask again
		}):
			failed = result.Err
		}
		if own || failed != nil {
			break
		}
	}
	var record dnscache.Name
	s.Change(vip, func(b *dnscache.Cache) bool {
		if n := b.Names[claim.Name]; n != nil {
			record = *n
			record.Addresses, record.Targets = slices.Clone(n.Addresses), slices.Clone(n.Targets)
		}
		return false
	})
	if failed != nil {
		record.Trouble = failed.Error()
	}
	return record, s.await(ctx, vip, claim.Name, func(n *dnscache.Name) bool { return caughtUp(n, &record, claim) })
}

func (s *Store) resolve(ctx context.Context, vip netip.Addr, claim dnscache.Claim, host string, resolver lookup.Resolver) error {
	name := claim.Name
	if target, known := s.Steered(vip, name).Target(claim.Via); known && !target.Current() {
		name = target.Name
	}
	answer, err := resolver.Resolve(ctx, name, claim.Family())
	s.Change(vip, func(b *dnscache.Cache) (changed bool) {
		switch {
		case err != nil:
			changed = name == claim.Name && b.LeadsTo(name, answer.Targets, time.Now())
		case name == claim.Name:
			changed = b.Add(name, host, answer, time.Now())
		default:
			changed = b.FoundAtFormerTarget(claim.Name, answer, time.Now())
		}
		b.LookedUp(claim, err == nil, time.Now())
		return changed
	})
	return err
}

// Confirm is an agent's side of a claim. It returns when this node has caught up with the holder's record of the name,
// which may still lack what is claimed. It returns an error if the holder is away or its lookup failed.
func (s *Store) Confirm(ctx context.Context, vip netip.Addr, claim dnscache.Claim, holder *holderapi.Client) error {
	for {
		if err := s.longSilent(vip); err != nil {
			return err
		}
		record, err := s.claim(ctx, vip, claim, holder)
		if err == nil {
			return record.Err()
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("ask the holder of %s: %w", vip, err)
		case <-time.After(claimRetryAfter):
		}
	}
}

// claim makes one attempt. A holder that has just lost the VIP never answers, and its successor may lack what it found.
func (s *Store) claim(ctx context.Context, vip netip.Addr, claim dnscache.Claim, holder *holderapi.Client) (*dnscache.Name, error) {
	ctx, cancel := context.WithTimeout(ctx, claimTimeout)
	defer cancel()
	record, err := holder.Confirm(ctx, claim)
	if err != nil {
		return nil, err
	}
	return record, s.await(ctx, vip, claim.Name, func(n *dnscache.Name) bool { return caughtUp(n, record, claim) })
}

// longSilent returns an error if the VIP's holder has not answered for silenceGrace.
func (s *Store) longSilent(vip netip.Addr) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if d, is := s.silent[vip]; is && time.Since(d.since) > silenceGrace {
		return fmt.Errorf("ask the holder of %s: %s", vip, d.why)
	}
	return nil
}

// caughtUp reports whether n has the current addresses of the holder's record, and as much of the claim as that has.
func caughtUp(n, record *dnscache.Name, claim dnscache.Claim) bool {
	now := time.Now()
	targets := slices.DeleteFunc(slices.Clone(claim.Targets), func(target string) bool { return !record.HasTargets([]string{target}) })
	addrs := slices.DeleteFunc(slices.Concat(record.Current(dnscache.BothFamilies), claim.Addrs), func(a netip.Addr) bool { return !record.Offers(a, now) })
	return n.HasTargets(targets) && (len(record.Addresses) == 0 || n.Confirms(dnscache.Claim{Addrs: addrs}, now))
}

// await waits until the name's record, as Steered returns it, is as wanted.
func (s *Store) await(ctx context.Context, vip netip.Addr, name string, wanted func(*dnscache.Name) bool) error {
	for {
		_, _, news := s.InForce(vip)
		if wanted(s.Steered(vip, name)) {
			return nil
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("the addresses of %s are not in nftables yet: %w", name, ctx.Err())
		case <-news:
		}
	}
}

// Steered returns the record of a name, or nil, with the addresses that are in both this host's kernel and the
// holder's. A node goes on steering to addresses that the holder has dropped, but the holder would refuse them.
func (s *Store) Steered(vip netip.Addr, name string) *dnscache.Name {
	s.mu.Lock()
	own := s.inForce[vip].Names[name]
	holders, follows := s.holderCaches[vip]
	s.mu.Unlock()
	theirs := holders.Names[name]
	switch {
	case !follows:
		return own
	case own == nil || theirs == nil:
		return nil
	}
	both := *theirs
	both.Targets = own.Targets
	both.Addresses = nil
	for _, a := range theirs.Addresses {
		if inKernel, is := own.Find(a.Addr); is {
			if inKernel.Current() { // the holder's newer addresses may not be in the kernel yet
				a.Last = time.Time{}
			}
			both.Addresses = append(both.Addresses, a)
		}
	}
	return &both
}

// LeadingTo returns the names in effect whose CNAME chain has the target.
func (s *Store) LeadingTo(target string) []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.targets[target]
}
