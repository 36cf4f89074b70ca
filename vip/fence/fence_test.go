package fence

import (
	"errors"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/await"

	"pgregory.net/rapid"

	"github.com/sallyport/sallyport/e2e/ethernet"
	"github.com/sallyport/sallyport/internal/boottime"
	"github.com/sallyport/sallyport/vip/layer2"
)

func TestFenceSilentAnsweringExpiring(t *testing.T) {
	ethernet.Both(t, testFenceSilentAnsweringExpiring)
}

func testFenceSilentAnsweringExpiring(t *testing.T, addr netip.Addr) {
	only := []netip.Addr{addr}
	s := stations(t, addr, "a", "b")
	a, b := s["a"], s["b"]
	a.Put(t, addr)
	if got := b.asks(t); got != a.MAC {
		t.Fatalf("without a fence %q answers, want %s: the test sees nothing", got, a.MAC)
	}
	a.install(t)
	if got := b.asks(t); got != "" {
		t.Errorf("fence closed: %s answers", got)
	}
	ethernet.Must(t, a.fence.Renew(only, 10*time.Second))
	if got := b.asks(t); got != a.MAC {
		t.Errorf("fence open: %q answers, want %s", got, a.MAC)
	}
	ethernet.Must(t, a.fence.Close(only))
	if got := b.asks(t); got != "" || a.fence.IsOpen(addr) {
		t.Errorf("fence closed again: %s answers", got)
	}
	ethernet.Must(t, a.fence.Renew(only, 10*time.Second))
	ethernet.Must(t, a.fence.Renew(only, 200*time.Millisecond)) // shorter than what is left
	held, err := a.fence.Held()
	if left := held[addr]; err != nil || left > 200*time.Millisecond {
		t.Fatalf("renewed for 200 ms, held for %v, %v", held, err)
	}
	ethernet.Eventually(t, "the kernel closes the fence by itself", func() bool {
		held, err := a.fence.Held()
		ethernet.Must(t, err)
		return len(held) == 0
	})
	if got := b.asks(t); got != "" || a.fence.IsOpen(addr) {
		t.Errorf("fence expired: %s answers", got)
	}
	ethernet.Must(t, a.fence.Renew(only, 10*time.Second)) // an expired element is no obstacle
	if got := b.asks(t); got != a.MAC {
		t.Errorf("fence open after expiry: %q answers, want %s", got, a.MAC)
	}
	a.install(t) // a gateway restarts: nothing is held
	if got := b.asks(t); got != "" {
		t.Errorf("installed again: %s answers", got)
	}
}

func TestFenceStopsPacketsToAndFromTheAddress(t *testing.T) {
	ethernet.Both(t, testFenceStopsPacketsToAndFromTheAddress)
}

func testFenceStopsPacketsToAndFromTheAddress(t *testing.T, addr netip.Addr) {
	only := []netip.Addr{addr}
	s := stations(t, addr, "a", "b")
	a, b := s["a"], s["b"]
	a.install(t)
	a.Put(t, addr)
	b.Sends(t, addr, a.MAC)
	vipSocket, local, far := a.UDP(t, addr, 7), a.UDP(t, a.Self(addr), 9), b.UDP(t, b.Self(addr), 8)
	vipAt, farAt := netip.AddrPortFrom(addr, 7), netip.AddrPortFrom(b.Self(addr), 8)
	ways := []struct {
		name     string
		from, to *net.UDPConn
		dst      netip.AddrPort
	}{
		{"from outside", far, vipSocket, vipAt},
		{"from the host itself", local, vipSocket, vipAt},
		{"with the address as source", vipSocket, far, farAt},
	}
	for _, w := range ways {
		before, err := a.fence.Dropped()
		ethernet.Must(t, err)
		ethernet.Must(t, a.fence.Close(only))
		_, _ = w.from.WriteToUDPAddrPort([]byte("closed"), w.dst) // EPERM where the host itself is stopped
		ethernet.Eventually(t, w.name+": counted as dropped", func() bool {
			n, err := a.fence.Dropped()
			ethernet.Must(t, err)
			return n > before
		})
		ethernet.Must(t, a.fence.Renew(only, 10*time.Second))
		if _, err := w.from.WriteToUDPAddrPort([]byte("open"), w.dst); err != nil {
			t.Errorf("%s: %v", w.name, err)
		}
		if got := ethernet.Read(t, w.to); got != "open" {
			t.Errorf("%s: %q came through first", w.name, got)
		}
	}
}

// A holder whose lease ended goes on forwarding what conntrack translates for it.
func TestFenceStopsForwardedPacketsTranslatedToTheAddress(t *testing.T) {
	s := stations(t, addr, "a", "b")
	a, b := s["a"], s["b"]
	pod := &ethernet.Station{NS: ethernet.Namespace(t, "pod")}
	a.Sh(t, "ip link add pod type veth peer name eth0 netns "+pod.NS.Name)
	a.Sh(t, "ip addr add 10.0.0.1/24 dev pod && ip link set pod up && sysctl -qw net.ipv4.ip_forward=1")
	pod.Sh(t, "ip addr add 10.0.0.2/24 dev eth0 && ip link set eth0 up && ip route add default via 10.0.0.1")
	a.Sh(t, `nft 'table ip cni { chain post { type nat hook postrouting priority 95; oifname "eth0" snat to 192.0.2.10; }; }'`)
	a.install(t)
	from, to := pod.UDP(t, netip.MustParseAddr("10.0.0.2"), 9), b.UDP(t, netip.MustParseAddr("192.0.2.2"), 8)
	dst := netip.MustParseAddrPort("192.0.2.2:8")

	ethernet.Must(t, a.fence.Renew(only, 10*time.Second))
	_, err := from.WriteToUDPAddrPort([]byte("first"), dst)
	ethernet.Must(t, err)
	if got := ethernet.Read(t, to); got != "first" {
		t.Fatalf("while held: got %q", got)
	}
	ethernet.Must(t, a.fence.Close(only))
	before, err := a.fence.Dropped()
	ethernet.Must(t, err)
	for range 3 {
		_, err := from.WriteToUDPAddrPort([]byte("closed"), dst)
		ethernet.Must(t, err)
	}
	ethernet.Eventually(t, "three dropped behind the translation", func() bool {
		n, err := a.fence.Dropped()
		ethernet.Must(t, err)
		return n >= before+3
	})
	ethernet.Must(t, a.fence.Renew(only, 10*time.Second))
	_, err = from.WriteToUDPAddrPort([]byte("open"), dst)
	ethernet.Must(t, err)
	if got := ethernet.Read(t, to); got != "open" {
		t.Errorf("%q left as the VIP while it was not held", got)
	}
}

// A renewal that took too long has asked for too much, and is made again. Packets pass meanwhile.
func TestALateRenewalLeavesTheFenceOpen(t *testing.T) {
	ethernet.Both(t, testALateRenewalLeavesTheFenceOpen)
}

func testALateRenewalLeavesTheFenceOpen(t *testing.T, addr netip.Addr) {
	only := []netip.Addr{addr}
	s := stations(t, addr, "a", "b")
	a, b := s["a"], s["b"]
	a.install(t)
	a.Put(t, addr)
	b.Sends(t, addr, a.MAC)
	// Somebody's rules take a millisecond or two of every renewal: 200,000 of them.
	a.Sh(t, `{ echo 'table inet slow { chain few {'; yes 'meta mark 77 accept' | head -1000; echo '}; chain many {'; yes 'jump few' | head -200
		echo '}; chain out { type filter hook output priority -320; meta l4proto 253 jump many; }; }'; } | nft -f -`)
	ethernet.Must(t, a.fence.Renew(only, 10*time.Second))
	before, err := a.fence.Dropped()
	ethernet.Must(t, err)

	far, vipAt := b.UDP(t, b.Self(addr), 8), netip.AddrPortFrom(addr, 7)
	over, sent := make(chan struct{}), make(chan int)
	go func() {
		for n := 0; ; n++ {
			select {
			case <-over:
				sent <- n
				return
			default:
				_, _ = far.WriteToUDPAddrPort([]byte("x"), vipAt) // nobody listens, which it is told
			}
		}
	}()
	again := 0
	for range 100 {
		asked := boottime.Now() + a.fence.rungs[0] + renewSlack + 100*time.Microsecond
		ethernet.Must(t, a.fence.RenewUntil(only, asked))
		if a.fence.openUntil[addr] < asked-a.fence.rungs[0]/100 { // not the longest rung, which it was begun with
			again++
		}
	}
	close(over)
	n := await.From(t, sent)
	after, err := a.fence.Dropped()
	ethernet.Must(t, err)
	t.Logf("%d of 100 renewals were made again, %d packets sent", again, n)
	if again < 50 || n < 100 {
		t.Errorf("%d of 100 renewals were made again, while %d packets were sent: the test sees nothing", again, n)
	}
	if after != before {
		t.Errorf("%d packets were dropped while the address was held", after-before)
	}
}

func TestRenewSaysWhenItWasNotHeard(t *testing.T) { ethernet.Both(t, testRenewSaysWhenItWasNotHeard) }

func testRenewSaysWhenItWasNotHeard(t *testing.T, addr netip.Addr) {
	only := []netip.Addr{addr}
	a := stations(t, addr, "a")["a"]
	if err := a.fence.Renew(only, time.Second); err == nil || !strings.Contains(err.Error(), "not installed") {
		t.Errorf("before Install: %v", err)
	}
	a.install(t)
	if err := a.fence.RenewUntil(only, boottime.Now()-time.Second); !errors.Is(err, ErrTooLate) {
		t.Errorf("a lease that is over: %v", err)
	}
	if err := a.fence.Renew(only, Shortest-time.Millisecond); !errors.Is(err, ErrTooLate) {
		t.Errorf("less than a tick: %v", err)
	}
	other := addr.Next()
	if err := a.fence.Renew([]netip.Addr{other}, time.Second); !errors.Is(err, ErrNoRuleMatched) || a.fence.IsOpen(other) {
		t.Errorf("an address that does not move: %v", err)
	}
	// As from a version with another ladder, whose packets only the closed fence stops.
	if err := a.fence.sendRenewal(addr, 9999); !errors.Is(err, ErrNoRuleMatched) {
		t.Errorf("a renewal that no rung knows: %v", err)
	}
	if held, err := a.fence.Held(); err != nil || len(held) != 0 {
		t.Errorf("held after all that: %v, %v", held, err)
	}
	ethernet.Must(t, a.fence.Renew(only, time.Second))
	// What kube-proxy drops must not pass for heard.
	const firewall = "nft 'add table ip kube; add chain ip kube out { type filter hook output priority 0; }; add rule ip kube out ip saddr != 127.0.0.0/8 ip daddr 127.0.0.0/8 drop'"
	a.Sh(t, firewall)
	a.Sh(t, "nft flush set "+layer2.FamilyOf(addr).NFT.String()+" sally_fence held")
	ethernet.Must(t, a.fence.Renew(only, time.Second))
	if held, err := a.fence.Held(); err != nil || len(held) != 1 {
		t.Errorf("held after somebody emptied the fence's set and the next renewal: %v, %v", held, err)
	}
	a.Sh(t, "nft flush ruleset; "+firewall)
	if err := a.fence.Renew(only, time.Second); !errors.Is(err, ErrNoRuleMatched) {
		t.Errorf("fence removed by somebody: %v", err)
	}
	if held, err := a.fence.Held(); err != nil || len(held) != 0 {
		t.Errorf("held without a fence: %v, %v", held, err)
	}
	ethernet.Must(t, a.fence.Remove())
}

func TestRenewHoldsAllAddressesInAllTables(t *testing.T) {
	a := stations(t, addr, "a")["a"]
	for family, all := range map[string][]netip.Addr{
		"arp": {addr, netip.MustParseAddr("10.0.0.10")}, "ip": {addr, netip.MustParseAddr("10.0.0.10")},
		"ip6": {netip.MustParseAddr("2001:db8:2::10"), netip.MustParseAddr("fd00::10")},
	} {
		ethernet.Must(t, a.fence.Install(t.Context(), all, time.Minute))
		ethernet.Must(t, a.fence.Renew(all, time.Minute))
		ethernet.Eventually(t, family+" holds both", func() bool {
			list := a.Sh(t, "nft list set "+family+" sally_fence held")
			return strings.Contains(list, all[0].String()+" ") && strings.Contains(list, all[1].String()+" ")
		})
		ethernet.Must(t, a.fence.Close(all[:1]))
		held, err := a.fence.Held()
		if _, is := held[all[1]]; err != nil || !is || len(held) != 1 {
			t.Errorf("after closing one: %v, %v", held, err)
		}
	}
}

func TestFenceIsNeverOpenedForLongerThanAsked(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		longest := time.Duration(rapid.Int64Range(0, int64(time.Minute)).Draw(t, "longest"))
		d := time.Duration(rapid.Int64Range(0, int64(2*time.Minute)).Draw(t, "d"))
		rungs := ladder(longest)
		i, ok := rung(rungs, d)
		if ok != (d >= Shortest) {
			t.Fatalf("%s within %v: %v", d, rungs, ok)
		}
		if !ok {
			return
		}
		got := rungs[i]
		if got > d || got < Shortest || got%time.Millisecond != 0 {
			t.Fatalf("asked for %s, gets %s", d, got)
		}
		want := min(d, max(longest, Shortest))
		if lost := want - got; lost > want/15+3*time.Millisecond || want > longest/2 && lost > longest/64+3*time.Millisecond {
			t.Fatalf("asked for %s of at most %s, loses %s", d, longest, lost)
		}
	})
}

// A holder sends 100 renewals a second for each VIP, and each walks a chain in up to three tables.
func TestEveryRungIsInAShortChain(t *testing.T) {
	ethernet.Both(t, func(t *testing.T, addr netip.Addr) {
		a := stations(t, addr, "a")["a"]
		a.install(t)
		for i := range a.fence.rungs {
			for timer := range timerSets {
				if err := a.fence.sendRenewal(addr, rungNumber(a.fence.rungs, i, timer)); err != nil {
					t.Fatalf("rung %d of %s: %v", i, timerSets[timer], err)
				}
			}
		}
		for chain := range strings.SplitSeq(a.Sh(t, "nft list ruleset"), "chain ") {
			if rungs := strings.Count(chain, " update @"); rungs > 32 {
				t.Errorf("the chain %s has %d rungs", strings.Fields(chain)[0], rungs)
			}
		}
	})
}
