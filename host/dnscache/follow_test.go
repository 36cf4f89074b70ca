package dnscache

import (
	"fmt"
	"net/netip"
	"testing"
	"time"

	"pgregory.net/rapid"
)

func TestANodeHasEveryNameOfTheHolder(t *testing.T) {
	defer func(was int) { mostOfWildcard = was }(mostOfWildcard)
	mostOfWildcard = 3
	hosts := []string{"**.a.example", "**.b.example", "**.example"} // the last covers the names of the others
	rapid.Check(t, func(t *rapid.T) {
		now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
		gateways := [2]*Cache{{}, {}}
		node := &Cache{}
		for _, b := range append(gateways[:], node) {
			b.SetHosts(hosts)
		}
		holder := 0
		for step := range 80 {
			now = now.Add(time.Second)
			switch rapid.IntRange(0, 9).Draw(t, "event") {
			case 7:
				holder = 1 - holder
			case 8: // a restart keeps only the exported fields
				for name, n := range node.Names {
					node.Names[name] = &Name{Addresses: n.Addresses, LastQueried: n.LastQueried}
				}
				if node.SetHosts(hosts) {
					t.Fatal("the node has dropped a name before it has heard the holder")
				}
			default:
				wildcard := rapid.SampledFrom(hosts).Draw(t, "wildcard")
				answer := Answer{Addrs: addrs(fmt.Sprint("203.0.113.", step))}
				gateways[holder].Add(fmt.Sprint("n", step, wildcard[2:]), wildcard, answer, now)
			}
			busy := rapid.ByteRange(0, 3).Draw(t, "busy address")
			gateways[holder].RecordUse(func(a netip.Addr) bool { return a.As4()[3] == busy }, now)
			for _, follower := range []*Cache{node, gateways[1-holder]} {
				follower.Merge(gateways[holder].Clone(), now)
				follower.SetHosts(hosts)
				for name := range gateways[holder].Names {
					if follower.Names[name] == nil {
						t.Fatalf("the holder has %s, and a follower has dropped it", name)
					}
				}
				if more := len(follower.Names) - len(gateways[holder].Names); more > 2*mostOfWildcard {
					t.Fatalf("a follower has %d names more than the holder", more)
				}
			}
		}
	})
}
