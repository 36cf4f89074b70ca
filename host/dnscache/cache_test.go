package dnscache

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/sallyport/sallyport/cluster"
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
		gateways, node := [2]*Cache{{}, {}}, &Cache{}
		for _, b := range append(gateways[:], node) {
			b.SetHosts([]string{host, "*.pay.example"})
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
				gateways[holder].RecordAnswer(host, Answer{Addrs: last, TTL: 5}, now)
				gateways[holder].RecordAnswer(wild, Answer{Addrs: last, TTL: 5}, now)
			case 1:
				gateways[holder].RecordFailure(host, "SERVFAIL", now)
			case 2:
				holder = 1 - holder
			case 3:
				for _, b := range gateways {
					b.Expire(now, true)
				}
				node.Expire(now, false)
			case 4:
				asked = true
				if n := node.Names[wild]; n != nil && !n.LastQueryIsOld(now) {
					break
				}
				if gateways[holder].RecordQuery(wild, now); gateways[holder].Names[wild] == nil {
					gateways[holder].Add(wild, "*.pay.example", Answer{Addrs: last, TTL: 5}, now)
				}
			}
			gateways[1-holder].Merge(gateways[holder].Clone(), now)
			node.Merge(gateways[holder].Clone(), now)
			for name, at := range told {
				if n := node.Names[name]; n != nil && (name == host || asked) {
					for _, a := range n.Addresses {
						if a.Current() {
							at[a.Addr] = now
						} else if n.MayOffer(a.Addr, now) && at[a.Addr].Before(now.Add(LongestTTL-keptFor)) {
							at[a.Addr] = now.Add(LongestTTL - keptFor) // it must stay for LongestTTL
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
	var b Cache
	b.SetHosts([]string{host, "*.pay.example"})
	now := time.Now()
	if due, _ := b.TakeDue(now); len(due) != 1 || due[0] != host {
		t.Fatalf("at first %v is due", due)
	}
	for _, c := range []struct {
		ttl  uint32
		next time.Duration
	}{{0, shortestRefresh}, {20, 20 * time.Second}, {86400, longestRefresh}} {
		b.RecordAnswer(host, Answer{Addrs: addrs("203.0.113.5"), TTL: c.ttl}, now)
		due, next := b.TakeDue(now)
		if len(due) != 0 || next.Sub(now) != c.next {
			t.Errorf("TTL %d: %v is due, the next in %v, want %v", c.ttl, due, next.Sub(now), c.next)
		}
	}
	b.RecordFailure(host, "SERVFAIL", now)
	if _, next := b.TakeDue(now); next.Sub(now) != shortestRefresh {
		t.Errorf("after a failure it is asked for again in %v", next.Sub(now))
	}
}

func TestTroubleIsToldOnceItLasts(t *testing.T) {
	var b Cache
	b.SetHosts([]string{host})
	now := time.Now()
	if !b.RecordFailure(host, "NXDOMAIN", now) || b.Names[host].Failure == "" {
		t.Error("a name that never had an address is in trouble at once")
	}
	if !b.RecordAnswer(host, Answer{Addrs: addrs("203.0.113.5"), TTL: 5}, now) || b.Names[host].Failure != "" {
		t.Error("the trouble did not end")
	}
	if b.RecordFailure(host, "no answer", now) || b.Names[host].Failure != "" {
		t.Error("one lost answer is trouble")
	}
	if !b.RecordFailure(host, "no answer", now.Add(reportFailureAfter)) || !b.Names[host].Since.Equal(now) {
		t.Errorf("no trouble after %v: %+v", reportFailureAfter, b.Names[host])
	}
	if b.RecordFailure(host, "no answer", now.Add(2*reportFailureAfter)) {
		t.Error("the same is news")
	}
	if got := b.Addresses()[host]; len(got) != 1 {
		t.Errorf("the last address did not stay: %v", got)
	}
}

func TestAddressesInUseAndNamesOfWildcardsStay(t *testing.T) {
	var b Cache
	b.SetHosts([]string{"*.pay.example"})
	now := time.Now()
	b.Add("eu1.pay.example", "*.pay.example", Answer{Addrs: addrs("203.0.113.5"), TTL: 5}, now)
	b.Add("eu2.pay.example", "*.pay.example", Answer{Addrs: addrs("203.0.113.6", "203.0.113.7"), TTL: 5}, now)
	b.RecordAnswer("eu2.pay.example", Answer{Addrs: addrs("203.0.113.7"), TTL: 5}, now)
	for range 30 { // hours
		now = now.Add(time.Hour + time.Second)
		b.RecordUse(func(a netip.Addr) bool { return a == netip.MustParseAddr("203.0.113.6") }, now)
		b.Expire(now, true)
	}
	if got := fmt.Sprint(b.Addresses()); got != "map[eu2.pay.example:[203.0.113.6 203.0.113.7]]" {
		t.Error(got)
	}
	for name, want := range map[string]bool{"eu1.pay.example": false, "eu2.pay.example": true} {
		if known := b.Names[name] != nil; known != want {
			t.Errorf("%s is known: %v", name, known)
		}
	}
	b.SetHosts(nil)
	if len(b.Names) > 0 {
		t.Error("names stay that no route has")
	}
}

// TestTwoFirstQuestionsAtOnce, for A and AAAA, have DNS asked twice, which may answer each with other addresses.
func TestTwoFirstQuestionsAtOnce(t *testing.T) {
	var b Cache
	b.SetHosts([]string{"*.pay.example"})
	now := time.Now()
	b.Add("eu1.pay.example", "*.pay.example", Answer{Addrs: addrs("203.0.113.5"), TTL: 5}, now)
	b.Add("eu1.pay.example", "*.pay.example", Answer{Addrs: addrs("203.0.113.6"), TTL: 5}, now)
	if got := fmt.Sprint(b.Addresses()); got != "map[eu1.pay.example:[203.0.113.5 203.0.113.6]]" {
		t.Error(got)
	}
}

// TestAHostOfARouteStays though a wildcard took it before, and no pod asks for it.
func TestAHostOfARouteStays(t *testing.T) {
	var b Cache
	b.SetHosts([]string{"*.partner.example"})
	now := time.Now()
	b.Add(host, "*.partner.example", Answer{Addrs: addrs("203.0.113.5"), TTL: 5}, now)
	b.SetHosts([]string{host})
	b.Expire(now.Add(3*keptFor), true)
	if len(b.Addresses()[host]) != 1 {
		t.Error("it is forgotten")
	}
}

func TestTheOldestGoWhereThereAreTooMany(t *testing.T) {
	var b Cache
	b.SetHosts([]string{host, "*.pay.example"})
	now := time.Now()
	for i := range MostAddresses + 10 {
		b.RecordAnswer(host, Answer{Addrs: []netip.Addr{netip.AddrFrom4([4]byte{10, 0, byte(i >> 8), byte(i)})}, TTL: 5}, now.Add(time.Duration(i)*time.Second))
		b.Add(fmt.Sprintf("h%d.pay.example", i), "*.pay.example", Answer{Addrs: addrs("203.0.113.5"), TTL: 5}, now.Add(time.Duration(i)*time.Second))
	}
	got := b.Addresses()
	if len(got[host]) != MostAddresses || got[host][0] != netip.MustParseAddr("10.0.0.10") {
		t.Errorf("%d addresses from %s", len(got[host]), got[host][0])
	}
	if len(got) != MostOfWildcard+1 || got["h9.pay.example"] != nil || got["h10.pay.example"] == nil {
		t.Errorf("%d names", len(got))
	}
}

func TestAFollowerKeepsALimitedNumberOfDroppedNames(t *testing.T) {
	var holder, follower Cache
	hosts, now := []string{"**.pay.example"}, time.Now()
	holder.SetHosts(hosts)
	for i := range 2*MostOfWildcard + 100 {
		holder.Add(fmt.Sprintf("h%d.eu.pay.example", i), hosts[0], Answer{Addrs: addrs("203.0.113.5")}, now.Add(time.Duration(i)*time.Second))
		if i%100 == 99 {
			follower.Merge(holder.Clone(), now)
			follower.SetHosts(hosts)
		}
	}
	if len(follower.Names) != 2*MostOfWildcard || follower.Names["h99.eu.pay.example"] != nil || follower.Names["h100.eu.pay.example"] == nil {
		t.Errorf("the follower has %d names", len(follower.Names))
	}
}

func TestALookupOfOneFamilyLeavesTheOtherAlone(t *testing.T) {
	var b Cache
	b.SetHosts([]string{host})
	b.RecordAnswer(host, Answer{Addrs: addrs("203.0.113.5", "2001:db8::5")}, time.Now())
	b.RecordAnswer(host, Answer{Family: IPv4, Addrs: addrs("203.0.113.6")}, time.Now())
	if got := fmt.Sprint(b.Names[host].Current(BothFamilies)); got != "[203.0.113.6 2001:db8::5]" {
		t.Error(got)
	}
}

func TestANameThatRotatesIsNotLookedUpForEveryClaim(t *testing.T) {
	var b Cache
	b.SetHosts([]string{host})
	now := time.Now()
	moved := Claim{Name: host, Addrs: addrs("203.0.113.5")}
	if !b.NeedsLookup(moved, now) {
		t.Error("a new address needs no lookup")
	}
	b.RecordAnswer(host, Answer{Addrs: moved.Addrs}, now)
	b.RecordClaimLookup(moved, true, now)
	rotated, six := Claim{Name: host, Addrs: addrs("203.0.113.6")}, Claim{Name: host, Addrs: addrs("2001:db8::6")}
	if b.NeedsLookup(moved, now) || !b.NeedsLookup(rotated, now) {
		t.Error("after a confirmed claim, only a new address needs a lookup")
	}
	b.RecordAnswer(host, Answer{Addrs: addrs("203.0.113.7")}, now)
	for answered, rest := range map[bool]time.Duration{true: longestRefresh, false: shortestRefresh} {
		b.RecordClaimLookup(rotated, answered, now)
		if b.NeedsLookup(rotated, now.Add(rest-1)) || !b.NeedsLookup(rotated, now.Add(rest)) || !b.NeedsLookup(six, now) {
			t.Errorf("after a miss, the family's next lookup is not due after %v exactly", rest)
		}
	}
}

func TestAFormerTargetStaysForADay(t *testing.T) {
	var b Cache
	b.SetHosts([]string{host})
	now := time.Now()
	b.RecordAnswer(host, Answer{Addrs: addrs("203.0.113.5"), Targets: []string{"blue.example"}}, now)
	b.RecordAnswer(host, Answer{Addrs: addrs("203.0.113.6"), Targets: []string{"green.example"}}, now)
	b.RecordFormerTarget(host, Answer{Addrs: addrs("203.0.113.7")}, now)
	n := b.Names[host]
	if !n.Confirms(Claim{Addrs: addrs("203.0.113.7"), Targets: []string{"blue.example", "green.example"}}, now) || fmt.Sprint(n.Current(IPv4)) != "[203.0.113.6]" {
		t.Errorf("%+v", n)
	}
	if b.Expire(now.Add(keptFor+time.Second), false); len(n.Targets) != 1 || len(n.Addresses) != 1 {
		t.Errorf("a day later: %+v", n)
	}
	for i := range 2 * mostTargets {
		b.RecordAnswer(host, Answer{Addrs: addrs("203.0.113.6"), Targets: []string{fmt.Sprint("t", i)}}, now.Add(time.Duration(i)*time.Second))
	}
	if len(n.Targets) != mostTargets || !n.HasTargets([]string{fmt.Sprint("t", mostTargets)}) {
		t.Errorf("%+v", n.Targets)
	}
}

func TestAFullWildcardIsReportedAndKeepsTheNamesInUse(t *testing.T) {
	var b Cache
	vip, now := netip.MustParseAddr("192.0.2.10"), time.Now()
	routes := []cluster.PlannedRoute{{Name: "payments", VIPs: []netip.Addr{vip}, Hosts: []string{"*.pay.example"}}}
	b.SetHosts(routes[0].Hosts)
	for i := range MostOfWildcard + 1 {
		if i == MostOfWildcard-1 && len(Problems(routes, b.Entries(vip))) > 0 {
			t.Error("it is reported before it is full")
		}
		now = now.Add(time.Second)
		b.RecordUse(func(a netip.Addr) bool { return a.As4()[2] == 0 && a.As4()[3] == 0 }, now)
		b.Add(fmt.Sprintf("h%d.pay.example", i), "*.pay.example", Answer{Addrs: []netip.Addr{netip.AddrFrom4([4]byte{10, 0, byte(i >> 8), byte(i)})}}, now)
	}
	if b.Names["h0.pay.example"] == nil || b.Names["h1.pay.example"] != nil || len(Problems(routes, b.Entries(vip))) != 1 {
		t.Errorf("h0 is %v, h1 is %v, the problems are %v", b.Names["h0.pay.example"], b.Names["h1.pay.example"], Problems(routes, b.Entries(vip)))
	}
}
