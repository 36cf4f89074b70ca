package dnscache

import (
	"net/netip"
	"slices"
	"testing"
	"time"
)

func TestOnlyAddressesThatLeaveEarlyAreEvicted(t *testing.T) {
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	addr := netip.MustParseAddr("203.0.113.1")
	const wild = "eu1.pay.example"
	caches := func(name string, n Name) map[netip.Addr]Cache {
		return map[netip.Addr]Cache{{}: {Names: map[string]*Name{name: &n}}}
	}
	seen := func(ago time.Duration) []Address { return []Address{{Addr: addr, Last: now.Add(-ago)}} }
	for what, c := range map[string]struct {
		before, after map[netip.Addr]Cache
		lasts         time.Duration // 0: not evicted
	}{
		"a trimmed address":       {caches(host, Name{Addresses: seen(time.Hour)}), caches(host, Name{}), 23 * time.Hour},
		"an expired address":      {caches(host, Name{Addresses: seen(25 * time.Hour)}), caches(host, Name{}), 0},
		"an address that stays":   {caches(host, Name{Addresses: seen(time.Hour)}), caches(host, Name{Addresses: seen(time.Hour)}), 0},
		"a trimmed name":          {caches(wild, Name{Addresses: []Address{{Addr: addr}}, LastQueried: now.Add(-2 * time.Hour)}), nil, 22 * time.Hour},
		"an expired name":         {caches(wild, Name{Addresses: []Address{{Addr: addr}}, LastQueried: now.Add(-26 * time.Hour)}), nil, 0},
		"a name without a route":  {caches("other.example", Name{Addresses: seen(time.Hour)}), nil, 0},
		"a route with a new VIP ": {caches(host, Name{Addresses: seen(time.Hour)}), map[netip.Addr]Cache{addr: caches(host, Name{Addresses: seen(time.Hour)})[netip.Addr{}]}, 0},
	} {
		hosts := []string{host, "*.pay.example"}
		e := Evicted{}.Next(c.before, c.after, hosts, now)
		if c.lasts == 0 {
			if len(e) > 0 {
				t.Errorf("%s is evicted: %v", what, e)
			}
			continue
		}
		if kept := e.Next(c.after, c.after, hosts, now.Add(c.lasts-time.Second)); len(kept) != 1 || kept[0].Addr != addr {
			t.Errorf("%s, shortly before its end: %v", what, kept)
		}
		if left := slices.Concat(e.Next(c.after, c.after, hosts, now.Add(c.lasts)), e.Next(c.after, c.before, hosts, now)); len(left) > 0 {
			t.Errorf("%s, after its end or its return: %v", what, left)
		}
	}
}

func TestTheEvictedAddressesThatEndLastAreKept(t *testing.T) {
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	var e Evicted
	for i, addr := 0, netip.MustParseAddr("198.18.0.0"); i < MostEvicted+5; i, addr = i+1, addr.Next() {
		e = append(e, Eviction{host, addr, now.Add(time.Duration(1+i) * time.Second)})
	}
	if next := e.Next(nil, nil, []string{host}, now); len(next) != MostEvicted || slices.Contains(next, e[4]) {
		t.Errorf("%d are kept, down to %v", len(next), next[len(next)-1])
	}
}
