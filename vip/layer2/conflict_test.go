package layer2

import (
	"context"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/ethernet"
	"github.com/sallyport/sallyport/vip"
)

func TestProbeFindsAnotherHolder(t *testing.T) { ethernet.Both(t, testProbeFindsAnotherHolder) }

func testProbeFindsAnotherHolder(t *testing.T, addr netip.Addr) {
	v := vip.VIP{Addr: addr, Interface: "eth0"}
	s := stations(t, "a", "b")
	a, b := s["a"], s["b"]
	b.Put(t, addr)
	ethernet.Must(t, a.Add(a.interfaceAddr(t, v)))
	got, answered, err := a.Probe(t.Context(), v, 10*time.Second)
	if err != nil || !answered || got.MAC.String() != b.MAC {
		t.Errorf("probe: %+v, %v, %v; want %s", got, answered, err, b.MAC)
	}
	b.Sh(t, "ip addr del "+addr.String()+" dev eth0")
	if got, answered, err := a.Probe(t.Context(), v, 100*time.Millisecond); err != nil || answered {
		t.Errorf("probe of a VIP that only a itself has: %+v, %v, %v", got, answered, err)
	}
	if _, _, err := a.Probe(t.Context(), vip.VIP{Addr: addr, Interface: "eth9"}, time.Second); err == nil {
		t.Error("probe on a missing interface says nothing")
	}
}

func TestAnAnnouncementHidesNoAnswer(t *testing.T) {
	ethernet.Both(t, func(t *testing.T, addr netip.Addr) {
		v := vip.VIP{Addr: addr, Interface: "eth0"}
		s := stations(t, "a", "b")
		a, b := s["a"], s["b"]
		b.Put(t, addr)
		ears, err := a.ListenConflicts(v)
		ethernet.Must(t, err)
		heard, done := make(chan Conflict, 8), make(chan error)
		ctx, cancel := context.WithCancel(t.Context())
		go func() { done <- ears.Run(ctx, func(c Conflict) { heard <- c }) }()
		b.Says(t, ethernet.Announcement(addr, b.interfaceAddr(t, v).MAC))
		if c := await.From(t, heard); c.Answered {
			t.Errorf("an announcement is taken for an answer: %+v", c)
		}
		_, _, err = a.Probe(t.Context(), v, time.Hour) // returns with b's answer, which the ears hear, too
		ethernet.Must(t, err)
		b.Says(t, ethernet.Announcement(addr, []byte{2, 0, 0, 0, 0, 7}))
		if c := await.From(t, heard); !c.Answered {
			t.Errorf("after b's answer comes %+v", c)
		}
		cancel()
		ethernet.Must(t, await.From(t, done))
	})
}

func TestConflictsAreReportedOncePerMAC(t *testing.T) {
	ethernet.Both(t, testConflictsAreReportedOncePerMAC)
}

func testConflictsAreReportedOncePerMAC(t *testing.T, addr netip.Addr) {
	v := vip.VIP{Addr: addr, Interface: "eth0"}
	s := stations(t, "a", "b", "c")
	a := s["a"]
	heard := make(chan string, 64)
	ears, err := a.ListenConflicts(v)
	ethernet.Must(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error)
	go func() { done <- ears.Run(ctx, func(c Conflict) { heard <- c.MAC.String() }) }()
	echo := ethernet.Announcement(addr, a.interfaceAddr(t, v).MAC)
	copy(echo[6:], []byte{2, 0, 0, 0, 0, 9}) // a's own claim as a switch or a bond sends it back
	s["b"].Says(t, echo)
	for range 5 { // a fights: own frames and repeats are no news
		for _, name := range []string{"a", "b", "c"} {
			s[name].Says(t, ethernet.Announcement(addr, s[name].interfaceAddr(t, v).MAC))
		}
	}
	ethernet.Eventually(t, "both foreign MACs", func() bool { return len(heard) >= 2 })
	a.Sh(t, "ip link set eth0 down && ip link set eth0 up") // goes on listening
	stranger := []byte{2, 0, 0, 0, 0, 7}
	ethernet.Eventually(t, "a third MAC after the interface was down", func() bool {
		s["b"].Says(t, ethernet.Announcement(addr, stranger))
		return len(heard) >= 3
	})
	cancel()
	ethernet.Must(t, await.From(t, done))
	if len(heard) != 3 {
		t.Errorf("%d reports, want 3", len(heard))
	}
	for first, second := await.From(t, heard), await.From(t, heard); first == second || first == a.MAC || second == a.MAC; {
		t.Fatalf("reported %s and %s; own is %s", first, second, a.MAC)
	}
}

// The kernel answers for an address by every interface that is asked, as arp_ignore=0 has it.
func TestTheHostsOwnSecondCardIsNoOtherOwner(t *testing.T) {
	s := stations(t, "a", "b")
	a, b := s["a"], s["b"]
	a.Bridge.Sh(t, "ip link add ua2 type veth peer name eth1 netns "+a.NS.Name+" && ip link set ua2 master br0 up")
	a.Sh(t, "ip link set eth1 up && ip addr add 192.0.2.101/24 dev eth1")
	ethernet.Must(t, a.Add(a.interfaceAddr(t, v)))
	ears, err := a.listen(a.interfaceAddr(t, v))
	ethernet.Must(t, err)
	defer ears.Close()
	if got, answered, err := a.Probe(t.Context(), v, time.Second); err != nil || answered {
		t.Errorf("probe: %+v, %v, %v; only a itself has the VIP", got, answered, err)
	}
	if own, err := receive(ears, addr); err != nil || own.mac.String() == a.MAC {
		t.Error("the second card said nothing, so that this test shows nothing")
	}
	b.Put(t, addr)
	if got, answered, err := a.Probe(t.Context(), v, 10*time.Second); err != nil || !answered || got.MAC.String() != b.MAC {
		t.Errorf("probe: %+v, %v, %v; want %s", got, answered, err, b.MAC)
	}
}

// A switch that learnt of a new holder only by its claim would send it no questions for some tenths of a second.
func TestSwitchesKnowWhereTheVIPWillBeAskedFor(t *testing.T) {
	a := stations(t, "a")["a"]
	six := vip.VIP{Addr: netip.MustParseAddr("2001:db8:2::10"), Interface: "eth0"}
	a.Bridge.Sh(t, "ip link set br0 type bridge mcast_snooping 1 mcast_querier 1")
	known := func() bool { return strings.Contains(a.Bridge.Sh(t, "bridge mdb show dev br0"), "ff02::1:ff00:10") }
	if known() {
		t.Fatal("the switch knows already, so that this test shows nothing")
	}
	ears, err := a.ListenConflicts(six)
	ethernet.Must(t, err)
	defer ears.Close()
	ethernet.Eventually(t, "the switch has the group at the standby's port", known)
}

func TestAProbeIgnoresTheMACOfAnExceptedNeighbour(t *testing.T) {
	ethernet.Both(t, func(t *testing.T, addr netip.Addr) {
		s := stations(t, "a", "b")
		a := s["a"]
		s["b"].Put(t, addr)
		spare := vip.VIP{Addr: addr, Interface: "eth0"}
		gateway := []netip.Addr{netip.MustParseAddr("192.0.2.77")}
		if _, answered, err := a.ProbeWith(t.Context(), spare, ProbeOptions{Wait: 10 * time.Second, Except: gateway}); err != nil || !answered {
			t.Fatalf("another MAC does not count (%v)", err)
		}
		a.Sh(t, "ip neigh add 192.0.2.77 dev eth0 lladdr "+s["b"].MAC)
		if _, answered, err := a.ProbeWith(t.Context(), spare, ProbeOptions{Wait: 200 * time.Millisecond, Except: gateway}); err != nil || answered {
			t.Errorf("the excepted MAC counts (%v)", err)
		}
	})
}

func TestAnOrdinaryProbeHasASender(t *testing.T) {
	s := stations(t, "a", "b")
	s["b"].Put(t, addr)
	_, answered, err := s["a"].ProbeWith(t.Context(), v, ProbeOptions{Wait: 10 * time.Second, Ordinary: true})
	if learnt := s["b"].Sh(t, "ip -4 neigh"); err != nil || !answered || !strings.Contains(learnt, s["a"].MAC) {
		t.Errorf("answered: %t (%v), and the neighbour has learnt %q", answered, err, learnt)
	}
}
