package dnscache

import (
	"errors"
	"net/netip"
	"slices"
	"strings"
	"time"
)

// An agent intercepts the DNS responses for FQDN destinations, and must not pass on an address that the VIP's holder has not
// found itself. This file decides whether a cache entry confirms such a response (a Claim), and when a new lookup is needed.

// LongestTTL is the longest that a pod may cache an address: 12 hours. An address stays in this cache, and so uses the VIP, for
// keptFor (24 hours) after DNS last returned it. Pods are given the address only in the first 12 of those hours, so that it
// expires in their caches before it does here.
const LongestTTL = keptFor / 2

// Family is a choice of address families.
type Family int

// The choices.
const (
	BothFamilies Family = iota
	IPv4
	IPv6
)

// FamilyOf returns the family of an address.
func FamilyOf(a netip.Addr) Family {
	if a.Is6() {
		return IPv6
	}
	return IPv4
}

// Has reports whether the address is of the family.
func (f Family) Has(a netip.Addr) bool { return f == BothFamilies || f == FamilyOf(a) }

// Answer is the result of a lookup by the VIP's holder.
type Answer struct {
	Family  Family       // that was looked up
	Addrs   []netip.Addr // sorted
	Targets []string     // of the CNAME records, sorted
	TTL     uint32       // in seconds
}

// LookupError says that the holder's DNS server has reported no address for a name.
type LookupError string

func (e LookupError) Error() string { return string(e) }

// hasNoAddress is the text by which Err recognises a LookupError in Name.Failure. Saved caches contain it, so it must not
// change.
const hasNoAddress = " has no address for "

// NoAddress returns the error for a server's NXDOMAIN or empty answer.
func NoAddress(server netip.Addr, name string) error {
	return LookupError(server.String() + hasNoAddress + name)
}

// Err returns the cache entry's Failure as an error, or nil. The error is a LookupError only if the server said that the name
// has no address, and not if the server failed or stayed silent. n may be nil.
func (n *Name) Err() error {
	switch {
	case n == nil || n.Failure == "":
		return nil
	case strings.Contains(n.Failure, hasNoAddress):
		return LookupError(n.Failure)
	}
	return errors.New(n.Failure)
}

// Claim is the unverified content of a DNS response on its way to a pod. A pod can choose its DNS server, so a claim adds
// nothing to a cache. It only makes the holder resolve the hostname itself.
type Claim struct {
	Name    string
	Addrs   []netip.Addr // of one family
	Targets []string     // of the CNAME records that follow the name
	// Via is set if the pod has queried a CNAME target of Name directly. If api.example is a CNAME for cdn.example, a query for
	// cdn.example gives the Name api.example and the Via cdn.example.
	Via string
}

// Family returns the family that a lookup needs to confirm the claim.
func (c Claim) Family() Family {
	if len(c.Addrs) == 0 {
		return BothFamilies
	}
	return FamilyOf(c.Addrs[0])
}

// Confirms reports whether the cache entry has all addresses and CNAME targets of the claim. n may be nil.
func (n *Name) Confirms(c Claim, now time.Time) bool {
	hasTargets := n != nil && len(n.Addresses) > 0 && n.HasTargets(c.Targets)
	return hasTargets && !slices.ContainsFunc(c.Addrs, func(a netip.Addr) bool { return !n.MayOffer(a, now) })
}

// HasTargets reports whether the name leads, or has led, to all the targets. n may be nil.
func (n *Name) HasTargets(targets []string) bool {
	return !slices.ContainsFunc(targets, func(name string) bool {
		_, known := n.Target(name)
		return !known
	})
}

// MayOffer reports whether a pod may be given the address: DNS still returns it, or it stays in the cache for LongestTTL more.
// n may be nil.
func (n *Name) MayOffer(addr netip.Addr, now time.Time) bool {
	a, found := n.Find(addr)
	return found && (a.Current() || now.Sub(a.Last) < keptFor-LongestTTL)
}

// Find returns the record of one of the name's addresses. n may be nil.
func (n *Name) Find(addr netip.Addr) (Address, bool) {
	if n == nil {
		return Address{}, false
	}
	i, found := slices.BinarySearchFunc(n.Addresses, addr, func(a Address, addr netip.Addr) int { return a.Addr.Compare(addr) })
	if !found {
		return Address{}, false
	}
	return n.Addresses[i], true
}

// Current returns the addresses of a family that the last answer had. n may be nil.
func (n *Name) Current(f Family) []netip.Addr {
	if n == nil {
		return nil
	}
	current, _ := n.Split() // the second result has the former addresses
	return slices.DeleteFunc(current, func(a netip.Addr) bool { return !f.Has(a) })
}

// NeedsLookup reports whether the holder should resolve a hostname to verify a claim. That is not needed if the cache confirms
// the claim already. Otherwise the lookup waits for the end of the backoff that RecordClaimLookup sets. The backoff is ignored if
// the hostname has no current address that a pod could be given instead.
func (b *Cache) NeedsLookup(c Claim, now time.Time) bool {
	n, f := b.Names[c.Name], c.Family()
	return !n.Confirms(c, now) && (len(n.Current(f)) == 0 || !now.Before(n.backoffUntil[f]))
}

// RecordClaimLookup records that the lookup for a claim is over. If the claim is still unconfirmed, further lookups for claims
// back off: for shortestRefresh if the lookup failed, and for longestRefresh if DNS answered.
//
// If DNS answered and the claim is still unconfirmed, the hostname probably has other addresses in every answer. Without the long
// backoff, each lookup would change the cache, and make the pod wait until that change is applied.
func (b *Cache) RecordClaimLookup(c Claim, answered bool, now time.Time) {
	if n := b.Names[c.Name]; n != nil && !n.Confirms(c, now) {
		if n.backoffUntil[c.Family()] = now.Add(shortestRefresh); answered {
			n.backoffUntil[c.Family()] = now.Add(longestRefresh)
		}
	}
}
