package names

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"
)

const host = "api.partner.example"

func addrs(texts ...string) (all []netip.Addr) {
	for _, t := range texts {
		all = append(all, netip.MustParseAddr(t))
	}
	return all
}

// TestWhatPodsWereToldStaysForADay whatever DNS says, whoever holds the VIP, and whether DNS answers at all.
func TestWhatPodsWereToldStaysForADay(t *testing.T) {
	const wild = "eu1.pay.example"
	rapid.Check(t, func(t *rapid.T) {
		now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
		gateways, node := [2]*Book{{}, {}}, &Book{}
		for _, b := range append(gateways[:], node) {
			b.Want([]string{host, "*.pay.example"})
		}
		told := map[string]map[netip.Addr]time.Time{host: {}, wild: {}} // when a pod could have heard of it last
		holder := 0
		last := addrs("203.0.113.1")
		for range rapid.IntRange(1, 60).Draw(t, "steps") {
			now = now.Add(time.Duration(rapid.IntRange(1, 7200).Draw(t, "seconds")) * time.Second)
			asked := false
			switch rapid.IntRange(0, 4).Draw(t, "event") {
			case 0:
				last = nil
				for _, n := range rapid.SliceOfNDistinct(rapid.ByteRange(1, 20), 1, 4, rapid.ID).Draw(t, "addresses") {
					last = append(last, netip.AddrFrom4([4]byte{203, 0, 113, n}))
				}
				gateways[holder].Found(host, last, 5, now)
				gateways[holder].Found(wild, last, 5, now)
			case 1:
				gateways[holder].Failed(host, "SERVFAIL", now)
			case 2:
				holder = 1 - holder
			case 3:
				for _, b := range gateways {
					b.Forget(now, true)
				}
				node.Forget(now, false)
			case 4:
				asked = true
				if known, news := node.Ask(wild, now); known && !news {
					break
				}
				if known, _ := gateways[holder].Ask(wild, now); !known {
					gateways[holder].Add(wild, "*.pay.example", last, 5, now)
				}
			}
			gateways[1-holder].Follow(gateways[holder].Clone(), now)
			node.Follow(gateways[holder].Clone(), now)
			for name, at := range told {
				if n := node.Names[name]; n != nil && (name == host || asked) {
					for _, a := range n.Addresses {
						if a.Current() {
							at[a.Addr] = now
						}
					}
				}
				steered, admitted := node.Addresses()[name], gateways[holder].Addresses()[name]
				for a, at := range at {
					if now.Sub(at) <= keptFor && !slices.Contains(steered, a) {
						t.Fatalf("%s of %s was told %v ago and is not steered: %v", a, name, now.Sub(at), steered)
					}
				}
				for _, a := range steered {
					if !slices.Contains(admitted, a) {
						t.Fatalf("%s of %s is steered, and not admitted: %v", a, name, admitted)
					}
				}
			}
		}
	})
}

func TestANameIsAskedForAgain(t *testing.T) {
	var b Book
	b.Want([]string{host, "*.pay.example"})
	now := time.Now()
	if due, _ := b.Due(now); len(due) != 1 || due[0] != host {
		t.Fatalf("at first %v is due", due)
	}
	for _, c := range []struct {
		ttl  uint32
		next time.Duration
	}{{0, shortestRefresh}, {20, 20 * time.Second}, {86400, longestRefresh}} {
		b.Found(host, addrs("203.0.113.5"), c.ttl, now)
		due, next := b.Due(now)
		if len(due) != 0 || next.Sub(now) != c.next {
			t.Errorf("TTL %d: %v is due, the next in %v, want %v", c.ttl, due, next.Sub(now), c.next)
		}
	}
	b.Failed(host, "SERVFAIL", now)
	if _, next := b.Due(now); next.Sub(now) != shortestRefresh {
		t.Errorf("after a failure it is asked for again in %v", next.Sub(now))
	}
}

func TestTroubleIsToldOnceItLasts(t *testing.T) {
	var b Book
	b.Want([]string{host})
	now := time.Now()
	if !b.Failed(host, "NXDOMAIN", now) || b.Names[host].Trouble == "" {
		t.Error("a name that never had an address is in trouble at once")
	}
	if !b.Found(host, addrs("203.0.113.5"), 5, now) || b.Names[host].Trouble != "" {
		t.Error("the trouble did not end")
	}
	if b.Failed(host, "no answer", now) || b.Names[host].Trouble != "" {
		t.Error("one lost answer is trouble")
	}
	if !b.Failed(host, "no answer", now.Add(troubleAfter)) || !b.Names[host].Since.Equal(now) {
		t.Errorf("no trouble after %v: %+v", troubleAfter, b.Names[host])
	}
	if b.Failed(host, "no answer", now.Add(2*troubleAfter)) {
		t.Error("the same is news")
	}
	if got := b.Addresses()[host]; len(got) != 1 {
		t.Errorf("the last address did not stay: %v", got)
	}
}

func TestAddressesInUseAndNamesOfWildcardsStay(t *testing.T) {
	var b Book
	b.Want([]string{"*.pay.example"})
	now := time.Now()
	b.Add("eu1.pay.example", "*.pay.example", addrs("203.0.113.5"), 5, now)
	b.Add("eu2.pay.example", "*.pay.example", addrs("203.0.113.6", "203.0.113.7"), 5, now)
	b.Found("eu2.pay.example", addrs("203.0.113.7"), 5, now)
	for range 30 { // hours
		now = now.Add(time.Hour + time.Second)
		b.Used(func(a netip.Addr) bool { return a == netip.MustParseAddr("203.0.113.6") }, now)
		b.Forget(now, true)
	}
	if got := fmt.Sprint(b.Addresses()); got != "map[eu2.pay.example:[203.0.113.6 203.0.113.7]]" {
		t.Error(got)
	}
	for name, want := range map[string]bool{"eu1.pay.example": false, "eu2.pay.example": true} {
		if known, _ := b.Ask(name, now); known != want {
			t.Errorf("%s is known: %v", name, known)
		}
	}
	b.Want(nil)
	if len(b.Names) > 0 {
		t.Error("names stay that no route has")
	}
}

// TestTwoFirstQuestionsAtOnce, for A and AAAA, have DNS asked twice, which may answer each with other addresses.
func TestTwoFirstQuestionsAtOnce(t *testing.T) {
	var b Book
	b.Want([]string{"*.pay.example"})
	now := time.Now()
	b.Add("eu1.pay.example", "*.pay.example", addrs("203.0.113.5"), 5, now)
	b.Add("eu1.pay.example", "*.pay.example", addrs("203.0.113.6"), 5, now)
	if got := fmt.Sprint(b.Addresses()); got != "map[eu1.pay.example:[203.0.113.5 203.0.113.6]]" {
		t.Error(got)
	}
}

// TestAHostOfARouteStays though a wildcard took it before, and no pod asks for it.
func TestAHostOfARouteStays(t *testing.T) {
	var b Book
	b.Want([]string{"*.partner.example"})
	now := time.Now()
	b.Add(host, "*.partner.example", addrs("203.0.113.5"), 5, now)
	b.Want([]string{host})
	b.Forget(now.Add(3*keptFor), true)
	if len(b.Addresses()[host]) != 1 {
		t.Error("it is forgotten")
	}
}

func TestTheOldestGoWhereThereAreTooMany(t *testing.T) {
	var b Book
	b.Want([]string{host, "*.pay.example"})
	now := time.Now()
	for i := range MostAddresses + 10 {
		b.Found(host, []netip.Addr{netip.AddrFrom4([4]byte{10, 0, byte(i >> 8), byte(i)})}, 5, now.Add(time.Duration(i)*time.Second))
		b.Add(fmt.Sprintf("h%d.pay.example", i), "*.pay.example", addrs("203.0.113.5"), 5, now.Add(time.Duration(i)*time.Second))
	}
	got := b.Addresses()
	if len(got[host]) != MostAddresses || got[host][0] != netip.MustParseAddr("10.0.0.10") {
		t.Errorf("%d addresses from %s", len(got[host]), got[host][0])
	}
	if len(got) != MostOfWildcard+1 || got["h9.pay.example"] != nil || got["h10.pay.example"] == nil {
		t.Errorf("%d names", len(got))
	}
}
