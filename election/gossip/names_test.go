package gossip

import (
	"net/netip"
	"testing"
	"time"
)

var (
	addrA = netip.MustParseAddrPort("10.0.0.1:7946")
	addrB = netip.MustParseAddrPort("10.0.0.2:7946")
)

func nobodyAlive(string, netip.AddrPort) bool { return false }

func allThere(namedAddr, time.Time) (there, known bool) { return true, true }

func TestTheElderKeepsTheName(t *testing.T) {
	now := time.Now()
	elder, younger := claimant{addrB, now.Add(-time.Minute)}, claimant{addrA, now.Add(-time.Second)}
	for _, order := range [][]claimant{{elder, younger}, {younger, elder}} {
		n := newNames(addrA, now)
		for _, who := range order {
			n.admit("n1", who, nobodyAlive, allThere, now)
		}
		if got := n.bound["n1"].addr; got != elder.addr {
			t.Errorf("heard in order %v: the name went to %s", order, got)
		}
		contested, ok := n.admit("n1", younger, nobodyAlive, allThere, now)
		if ok || contested != elder.addr {
			t.Errorf("the younger is admitted: %v, contested %s", ok, contested)
		}
	}
}

// Both sides must come to one opinion however long a message took.
func TestDuplicatesOfOneAgeAgree(t *testing.T) {
	now := time.Now()
	a, b := newNames(addrA, now), newNames(addrB, now)
	const transit = 100 * time.Millisecond
	for _, skew := range []time.Duration{-200 * time.Millisecond, 0, 200 * time.Millisecond} {
		a.mutedUntil, b.mutedUntil = time.Time{}, time.Time{}
		// Each sees the other as younger by the transit time.
		a.noteDuplicate(claimant{addrB, now.Add(skew + transit)}, true, now)
		b.noteDuplicate(claimant{addrA, now.Add(-skew + transit)}, true, now)
		if a.mutedUntil.After(now) == b.mutedUntil.After(now) {
			t.Errorf("skew %s: muted are a: %v, b: %v; want one", skew, a.mutedUntil.After(now), b.mutedUntil.After(now))
		}
	}
}

func TestANameIsFreeOnceItsMemberIsSilentAndBuried(t *testing.T) {
	now := time.Now()
	n := newNames(addrA, now)
	old := claimant{addrA, now.Add(-time.Hour)}
	moved := claimant{addrB, now}
	n.admit("n1", old, nobodyAlive, allThere, now)
	if _, ok := n.admit("n1", moved, nobodyAlive, allThere, now.Add(nameBoundFor/2)); ok {
		t.Error("taken over while just heard elsewhere")
	}
	later := now.Add(2 * nameBoundFor)
	if _, ok := n.admit("n1", moved, func(_ string, a netip.AddrPort) bool { return a == addrA }, allThere, later); ok {
		t.Error("taken over while memberlist holds the old one alive")
	}
	if contested, ok := n.admit("n1", moved, nobodyAlive, allThere, later); !ok || contested.IsValid() {
		t.Errorf("a silent and buried member's name: admitted %v, contested %v", ok, contested)
	}
	n.release("n1")
	if _, ok := n.admit("n1", old, nobodyAlive, allThere, later); !ok {
		t.Error("a name given up is not free")
	}
}

// Datagrams of a member that has gone may be sent again. Who is heard by its name is not lost for that.
func TestTheElderHasToBeThere(t *testing.T) {
	now := time.Now()
	gone, here := claimant{addrA, now.Add(-time.Hour)}, claimant{addrB, now}
	unknown := func(namedAddr, time.Time) (there, known bool) { return false, false }
	known := func(c namedAddr, _ time.Time) (there, known bool) { return c.addr == addrB, true }
	n := newNames(addrA, now)
	for _, step := range []struct {
		what  string
		from  claimant
		there func(namedAddr, time.Time) (there, known bool)
		ok    bool
	}{
		{"the first", gone, unknown, true},
		{"the other, before anybody has answered", here, unknown, false},
		{"the other", here, known, true},
		{"the first again", gone, known, false},
		{"the first again, asked anew", gone, unknown, false},
		{"the other still", here, unknown, true},
	} {
		if contested, ok := n.admit("n1", step.from, nobodyAlive, step.there, now); ok != step.ok || contested.IsValid() {
			t.Errorf("%s: admitted %v, contested %v", step.what, ok, contested)
		}
	}
}
