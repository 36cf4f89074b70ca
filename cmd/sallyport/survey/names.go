package survey

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/sallyport/sallyport/host/dnscache"
	"github.com/sallyport/sallyport/host/status"
)

// NamesAt returns the DNS cache entries of the agents and gateways at the addresses of --http.
func NamesAt(ctx context.Context, addrs []string, timeout time.Duration) (all []dnscache.Entry) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for _, e := range endpoints(addrs) {
		var s status.Status
		if body, err := e.get(ctx, "/status"); err == nil && json.Unmarshal(body, &s) == nil {
			all = append(all, s.Names...)
		}
	}
	return all
}

// AddressOf returns a cached address of a route's hostname. It prefers one that pods would be given: of the VIP's family, and
// in the last DNS answer. Otherwise it returns the next best.
func AddressOf(all []dnscache.Entry, name string) (netip.Addr, error) {
	var best netip.Addr
	bestPenalty, known := 0, false
	for _, e := range all {
		if e.Host != name {
			continue
		}
		known = true
		for _, a := range e.Addresses {
			penalty := 0
			if a.Addr.Is6() != e.VIP.Is6() {
				penalty += 2
			}
			if !a.Current() {
				penalty++
			}
			if !best.IsValid() || cmp.Or(penalty-bestPenalty, a.Addr.Compare(best)) < 0 {
				best, bestPenalty = a.Addr, penalty
			}
		}
	}
	switch {
	case best.IsValid():
		return best, nil
	case known:
		return netip.Addr{}, fmt.Errorf("the gateways have no address for %s: sallyport status shows why", name)
	}
	return netip.Addr{}, fmt.Errorf("%s is not a known hostname of any EgressRoute: give an IP address, add --probe, or run sallyport status to list the hostnames; "+
		"a name that matches a wildcard is known only after a selected pod has resolved it", name)
}

// FirstOf returns the first of addrs that the cache entries list for the hostname.
func FirstOf(all []dnscache.Entry, name string, addrs []netip.Addr) (first netip.Addr, found bool) {
	has := map[netip.Addr]bool{}
	for _, e := range all {
		if e.Host == name {
			for _, a := range e.Addresses {
				has[a.Addr] = true
			}
		}
	}
	if i := slices.IndexFunc(addrs, func(a netip.Addr) bool { return has[a] }); i >= 0 {
		return addrs[i], true
	}
	return first, false
}
