package main

import (
	"fmt"
	"io"
	"maps"
	"slices"

	"github.com/sallyport/sallyport/host/status"
)

// printFastPath prints the part of "sallyport status" about the fast path, on which established connections bypass
// netfilter: whether the agents and gateways use it, for what share of their packets, and which traffic it excludes.
func printFastPath(w io.Writer, programs []status.Status) {
	var shares []float64
	excluded := map[string][]string{} // by reason
	for _, s := range programs {
		if s.FastPath == nil {
			continue
		}
		if s.FastPath.On {
			shares = append(shares, 100*s.FastPath.Share)
		}
		for _, a := range s.FastPath.SlowTraffic {
			if len(programs) > 1 {
				a.Where += " on " + s.Node
			}
			excluded[a.Why] = append(excluded[a.Why], a.Where)
		}
	}
	switch {
	case len(shares) == 0:
		fmt.Fprintln(w, "Fast path: off")
	case len(programs) == 1:
		safePrintf(w, "Fast path: on, for %.0f%% of the packets\n", shares[0])
	default:
		safePrintf(w, "Fast path: on in %d of %d gateways and agents, for %.0f to %.0f%% of their packets\n",
			len(shares), len(programs), slices.Min(shares), slices.Max(shares))
	}
	for _, why := range slices.Sorted(maps.Keys(excluded)) {
		safePrintf(w, "  excludes %s: %s\n", abbreviate(slices.Compact(slices.Sorted(slices.Values(excluded[why])))), why)
	}
}
