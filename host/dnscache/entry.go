package dnscache

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/sallyport/sallyport/cluster"
)

// Entry is a cache entry with its hostname and VIP, as the status shows it.
type Entry struct {
	Host string     `json:"host"`
	VIP  netip.Addr `json:"vip"` // the first VIP of the routes that use the hostname
	Name            // the cached result of the hostname's lookups
}

// Entries returns the entries of a VIP's cache, sorted by hostname.
func (b Cache) Entries(vip netip.Addr) []Entry {
	all := make([]Entry, 0, len(b.Names))
	for host, n := range b.Names {
		all = append(all, Entry{Host: host, VIP: vip, Name: *n})
	}
	Sort(all)
	return all
}

// Sort sorts entries by hostname, then by VIP.
func Sort(all []Entry) {
	slices.SortFunc(all, func(a, b Entry) int { return cmp.Or(strings.Compare(a.Host, b.Host), a.VIP.Compare(b.VIP)) })
}

// Split returns the hostname's addresses in two lists: those that DNS returns now, and earlier ones that are still cached.
func (n Name) Split() (current, before []netip.Addr) {
	for _, a := range n.Addresses {
		if a.Current() {
			current = append(current, a.Addr)
		} else {
			before = append(before, a.Addr)
		}
	}
	return current, before
}

// Problems returns a problem for each hostname of a route that does not resolve or has too many addresses, and for each
// wildcard with too many matches. A hostname that is cached only because it matches a wildcard gets no problem of its own,
// because such names come and go.
func Problems(routes []cluster.PlannedRoute, entries []Entry) (found []cluster.Problem) {
	for _, r := range routes {
		for _, host := range r.Hosts {
			// MostOfWildcard is how many hostnames the cache keeps for one wildcard. The check of len(entries) is a shortcut:
			// with fewer entries, countUnder cannot reach the limit.
			if host[0] == '*' && len(entries) >= MostOfWildcard && countUnder(host, r.VIP(), entries) >= MostOfWildcard {
				found = append(found, cluster.WildcardFull.OnField(cluster.KindRoute.Named(r.Name),
					"spec.destinations[host="+host+"]", fmt.Sprintf(
						"%s has reached the limit of %d names, so the least recently used are dropped; "+
							"a pod that has cached such a name's address cannot connect until it resolves the name again: "+
							"use narrower wildcards, or write the partner's cidr", host,
						MostOfWildcard)))
			}
		}
	}
	for _, e := range entries {
		var says string
		kind := cluster.HostnameUnresolved
		switch {
		case e.Failure != "" && len(e.Addresses) > 0:
			says = fmt.Sprintf("%s, since %s; the last addresses stay in effect", e.Failure, e.Since.UTC().Format(time.RFC3339))
		case e.Failure != "":
			says = fmt.Sprintf("%s, since %s; the route's pods get no address for it: correct the name, give the gateways a --names-server that knows it, or write the partner's cidr",
				e.Failure, e.Since.UTC().Format(time.RFC3339))
		case len(e.Addresses) >= MostAddresses:
			kind = cluster.TooManyAddresses
			says = fmt.Sprintf("%s had %d or more addresses within a day, and only that many are kept, so a pod that has cached an older one cannot connect: write the partner's cidr", e.Host, MostAddresses)
		default:
			continue
		}
		for _, r := range routes {
			if r.VIP() == e.VIP && slices.Contains(r.Hosts, e.Host) {
				found = append(found, kind.OnField(cluster.KindRoute.Named(r.Name), "spec.destinations[host="+e.Host+"]", says))
			}
		}
	}
	return found
}

// countUnder counts the VIP's entries that are cached because the wildcard matches them. Only such entries have LastQueried.
func countUnder(wildcard string, vip netip.Addr, entries []Entry) (n int) {
	for _, e := range entries {
		if e.VIP == vip && !e.LastQueried.IsZero() && cluster.HostMatches(wildcard, e.Host) {
			n++
		}
	}
	return n
}
