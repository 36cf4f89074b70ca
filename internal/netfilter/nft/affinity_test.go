package nft

import (
	"fmt"
	"net/netip"
	"testing"
)

// A new holder has only the ring. On it, an endpoint that leaves or joins moves no client between two others.
func TestTheRingIsConsistent(t *testing.T) {
	var endpoints []netip.AddrPort
	var before [bucketCount]int
	for n := range 40 {
		endpoints = append(endpoints, netip.MustParseAddrPort(fmt.Sprintf("10.244.%d.10:443", n)))
		next, moved := 0, 0
		for _, a := range ringOf(endpoints) {
			if a.first != next || a.last < a.first {
				t.Fatalf("%d endpoints: %+v follows %d", n+1, a, next-1)
			}
			for ; next <= a.last; next++ {
				if a.endpoint == n {
					before[next], moved = n, moved+1
				} else if a.endpoint != before[next] {
					t.Fatalf("endpoint %d joins, and %d moves from %d to %d", n, next, before[next], a.endpoint)
				}
			}
		}
		if fair := bucketCount / (n + 1); next != bucketCount || moved < fair/2 || moved > 2*fair {
			t.Errorf("endpoint %d gets %d of %d values", n, moved, next)
		}
	}
}
