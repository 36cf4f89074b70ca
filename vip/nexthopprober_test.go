package vip

import (
	"math/rand/v2"
	"net/netip"
	"testing"
	"time"
)

var routerA, routerB = netip.MustParseAddr("192.0.2.253"), netip.MustParseAddr("192.0.2.254")

// listener is a gateway with its routers, which answer at once unless drops says otherwise.
type listener struct {
	*NextHopProber
	vips  []netip.Addr
	held  bool
	drops func(Request) bool
	sent  map[Request]int
}

func newListener(vips int, held bool, routers ...netip.Addr) *listener {
	l := &listener{held: held, drops: dropsNothing, sent: map[Request]int{}}
	l.NextHopProber = NewNextHopProber(func(netip.Addr) bool { return l.held })
	for i := range vips {
		l.vips = append(l.vips, netip.AddrFrom4([4]byte{192, 0, 2, byte(10 + i)}))
	}
	requests := map[Request]bool{}
	for _, router := range routers {
		for _, from := range append([]netip.Addr{{}}, l.vips...) {
			requests[Request{router, from}] = true
		}
	}
	l.Set(requests)
	return l
}

func dropsNothing(Request) bool { return false }
func dropsAll(Request) bool     { return true }

func (l *listener) run(d time.Duration) {
	for range d / ProbeTick {
		if r, due := l.Tick(); due {
			l.sent[r]++
			if !l.drops(r) {
				l.Answered(r)
			}
		}
	}
}

func (l *listener) claimAll() {
	l.held = true
	for _, v := range l.vips {
		if l.Claimed(Request{routerA, v}); !l.drops(Request{routerA, v}) {
			l.Answered(Request{routerA, v})
		}
	}
}

// worst returns the first verdict other than Answering for the VIP with that index.
func (l *listener) worst(i int) Verdict {
	if v := l.Verdict(Request{routerA, l.vips[i]}, l.held); v != Answering {
		return v
	}
	return l.Verdict(Request{routerB, l.vips[i]}, l.held)
}

// detectWithin leaves two of the promised five seconds to the election and the handover.
const detectWithin = 3 * time.Second

// everyShape runs a test for few and many VIPs and routers, at each phase of the requests' cycle.
func everyShape(test func(vips int, routers []netip.Addr, warmUp time.Duration)) {
	for _, vips := range []int{1, 2, 30} {
		for _, routers := range [][]netip.Addr{{routerA}, {routerA, routerB}} {
			for phase := range 8 {
				test(vips, routers, 10*time.Second+time.Duration(phase)*ProbeTick)
			}
		}
	}
}

func TestAHolderThatIsCutOffKnowsInTime(t *testing.T) {
	everyShape(func(vips int, routers []netip.Addr, warmUp time.Duration) {
		for _, cut := range []func(Request) bool{dropsAll, func(r Request) bool { return r.Hop == routers[len(routers)-1] }} {
			l := newListener(vips, true, routers...)
			l.run(warmUp)
			l.drops = cut
			l.run(detectWithin)
			if got := l.worst(vips - 1); got != Silent {
				t.Errorf("%d VIPs, %d routers: the verdict is %d, want Silent", vips, len(routers), got)
			}
		}
	})
}

// The election moves a VIP if its holder has had a fault for 1.5 s, and a standby has none.
func TestNoStandbySeemsBetterDuringASharedOutage(t *testing.T) {
	everyShape(func(vips int, routers []netip.Addr, warmUp time.Duration) {
		for outage := ProbeTick; outage < 6*time.Second; outage += ProbeTick {
			holder, standby := newListener(vips, true, routers...), newListener(vips, false, routers...)
			holder.run(10 * time.Second)
			standby.run(warmUp)
			var impaired time.Duration
			for at := time.Duration(0); at < outage+10*time.Second; at += ProbeTick {
				for _, l := range []*listener{holder, standby} {
					l.drops = func(Request) bool { return at < outage }
					l.run(ProbeTick)
				}
				if impaired += ProbeTick; holder.worst(0) == Answering {
					impaired = 0
				}
				if impaired > time.Second && standby.worst(0) == Answering {
					t.Fatalf("%d VIPs, %d routers: %v after the start of an outage of %v, only the holder has a fault", vips, len(routers), at, outage)
				}
			}
			for i := range vips {
				if holder.worst(i) != Answering || standby.worst(i) != Answering {
					t.Fatalf("%d VIPs, %d routers: an outage of %v is still reported 10 s later", vips, len(routers), outage)
				}
			}
		}
	})
}

func TestARefusedVIPIsRememberedAndSparesTheOthers(t *testing.T) {
	l := newListener(30, false, routerA)
	l.run(time.Minute)
	l.drops = func(r Request) bool { return r.From == l.vips[29] }
	l.claimAll()
	l.run(detectWithin)
	if l.worst(29) != Refused || l.worst(0) != Answering {
		t.Fatalf("the verdicts are %d and %d, want Refused and Heard", l.worst(29), l.worst(0))
	}
	l.held = false
	clear(l.sent)
	l.run(3 * time.Minute)
	if l.worst(29) != Refused {
		t.Error("the refusal is forgotten within 180 s, so the VIP would come back")
	}
	l.run(RefusalLasts)
	if l.worst(29) != Answering || len(l.sent) != 1 {
		t.Errorf("the verdict is %d, and a standby sent %v", l.worst(29), l.sent)
	}
}

func TestAPortThatLacksAllVIPsRefusesThemTogether(t *testing.T) {
	l := newListener(30, false, routerA)
	l.drops = func(r Request) bool { return r.From.IsValid() }
	l.claimAll()
	l.run(detectWithin)
	for i := range l.vips {
		if l.worst(i) != Refused {
			t.Fatalf("the verdict on VIP %d is %d, want Refused", i, l.worst(i))
		}
	}
}

func TestLostFramesAreNoFault(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for _, held := range []bool{false, true} {
		l := newListener(30, held, routerA, routerB)
		l.drops = func(Request) bool { return random.IntN(100) == 0 }
		for range time.Hour / ProbeTick {
			l.run(ProbeTick)
			if len(l.refusedUntil) > 0 || l.worst(0) != Answering {
				t.Fatalf("a loss of 1%% is a fault at tick %d", l.now)
			}
		}
		if held && len(l.sent) != 2*31 {
			t.Errorf("only %d different requests were sent", len(l.sent))
		}
	}
}

// A refusal outlasts the fault by minutes, and blames the switch port's settings.
func TestHeavyLossIsRarelyTakenForARefusal(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	l := newListener(1, true, routerA)
	l.drops = func(Request) bool { return random.IntN(100) < 40 }
	var refused time.Duration
	for range time.Hour / ProbeTick {
		if l.run(ProbeTick); len(l.refusedUntil) > 0 {
			refused += ProbeTick
		}
	}
	if refused > 20*time.Second {
		t.Errorf("the VIP counts as refused for %v of an hour", refused)
	}
}
