package announce

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/await"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/datapath/tunnel/vxlan"
	"github.com/sallyport/sallyport/e2e/ethernet"
	"github.com/sallyport/sallyport/vip"
	"github.com/sallyport/sallyport/vip/layer2"
)

// neighbour is the MAC that the station's kernel would send to.
func (s station) neighbour(t *testing.T) string {
	t.Helper()
	fields := strings.Fields(s.Sh(t, "ip neigh show "+s.addr.String()+" dev eth0"))
	for i, f := range fields {
		if f == "lladdr" {
			return fields[i+1]
		}
	}
	return ""
}

func TestClaimMovesTheNeighboursEntry(t *testing.T) {
	ethernet.Both(t, testClaimMovesTheNeighboursEntry)
}

func testClaimMovesTheNeighboursEntry(t *testing.T, addr netip.Addr) {
	only, v := []netip.Addr{addr}, vip.VIP{Addr: addr, Interface: "eth0"}
	s := stations(t, addr, "a", "b", "c")
	a, b, c := s["a"], s["b"], s["c"]
	a.install(t)
	c.install(t)
	ethernet.Must(t, a.fence.Renew(only, 10*time.Second))
	ethernet.Must(t, a.say.Claim(v))
	from := b.UDP(t, b.Self(addr), 9)
	_, err := from.WriteToUDPAddrPort([]byte("who is it"), netip.AddrPortFrom(addr, 7))
	ethernet.Must(t, err)
	ethernet.Eventually(t, "b sends to a", func() bool { return b.neighbour(t) == a.MAC })
	ethernet.Must(t, a.say.Release(v))
	ethernet.Must(t, a.fence.Close(only))
	if a.Has(t, addr) {
		t.Error("released, but still on a")
	}
	ethernet.Must(t, c.fence.Renew(only, 10*time.Second))
	ethernet.Must(t, c.say.Claim(v))
	ethernet.Eventually(t, "b sends to c without having asked", func() bool { return b.neighbour(t) == c.MAC })
	at := c.UDP(t, addr, 7)
	_, err = from.WriteToUDPAddrPort([]byte("hello"), netip.AddrPortFrom(addr, 7))
	ethernet.Must(t, err)
	if got := ethernet.Read(t, at); got != "hello" {
		t.Errorf("c got %q", got)
	}
}

// Each frame of a cloud VIP is a packet to every node. The neighbour's entry is locked, as just after it was learnt.
func TestOneFrameAnnouncesACloudVIP(t *testing.T) {
	s := stations(t, addr, "a", "b")
	a, b := s["a"], s["b"]
	b.Sh(t, "sysctl -qw net.ipv4.neigh.eth0.locktime=100000 && ip neigh add "+addr.String()+" dev eth0 lladdr 02:00:00:00:00:99 nud reachable")
	interfaceAddrs, err := a.InterfaceAddrs(vip.VIP{Addr: addr, Interface: "eth0", Routed: true, Cloud: true})
	ethernet.Must(t, err)
	frames := 0
	ethernet.Must(t, a.Announce(interfaceAddrs[0], func() bool { frames++; return true }))
	ethernet.Eventually(t, "b sends to a", func() bool { return b.neighbour(t) == a.MAC })
	if frames != 1 {
		t.Errorf("the announcement has %d frames", frames)
	}
}

func TestClaimAndReleaseCanBeRepeated(t *testing.T) {
	a := stations(t, addr, "a")["a"]
	a.Sh(t, "sysctl -qw net.ipv6.conf.all.disable_ipv6=1 && ip link add link eth0 name eth1 type macvlan && ip link set eth1 up && ip addr add 10.0.0.1/24 dev eth1")
	two := vip.VIP{Addr: addr, Interface: "eth0", Via: netip.MustParseAddr("10.0.0.10"), ViaInterface: "eth1"}
	ethernet.Must(t, a.fence.Install(t.Context(), two.Addrs(), time.Minute))
	const state = "ip -o addr 2>/dev/null; ip route show table all"
	before := a.Sh(t, state)
	ethernet.Must(t, a.say.Release(two))
	for range 2 {
		ethernet.Must(t, a.fence.Renew(two.Addrs(), time.Minute))
		ethernet.Must(t, a.say.Claim(two))
		for _, want := range []string{"192.0.2.10/32", "10.0.0.10/32"} {
			if out := a.Sh(t, "ip -d addr show dev "+layer2.HeldDevice); !strings.Contains(out, "inet "+want) || !strings.Contains(out, "noprefixroute") {
				t.Errorf("want %s in %s", want, out)
			}
		}
		a.Sh(t, "ip addr del 10.0.0.10/32 dev "+layer2.HeldDevice) // claiming again heals
	}
	for range 2 {
		ethernet.Must(t, a.say.Release(two))
	}
	if after := a.Sh(t, state); after != before {
		t.Errorf("before:\n%s\nafter:\n%s", before, after)
	}
	a.Sh(t, "ip link del eth1")
	ethernet.Must(t, a.say.Release(two)) // with the interface gone
	if err := a.say.Claim(two); err == nil || !strings.Contains(err.Error(), `"eth1"`) {
		t.Errorf("claim on a missing interface: %v", err)
	}
}

func TestClaimLeavesAnAddressOfOthersAlone(t *testing.T) {
	ethernet.Both(t, testClaimLeavesAnAddressOfOthersAlone)
}

func testClaimLeavesAnAddressOfOthersAlone(t *testing.T, addr netip.Addr) {
	only, v := []netip.Addr{addr}, vip.VIP{Addr: addr, Interface: "eth0"}
	a := stations(t, addr, "a")["a"]
	a.install(t)
	a.Put(t, addr)
	ethernet.Must(t, a.fence.Renew(only, time.Minute))
	ethernet.Must(t, a.say.Claim(v))
	ethernet.Must(t, a.say.Release(v))
	if _, err := a.Reap(only); err != nil || !a.Has(t, addr) {
		t.Errorf("the host's own address is gone (%v)", err)
	}
}

// A process that was stopped for long resumes in the middle of its schedule, when
// another may hold the VIP.
func TestNothingIsAnnouncedOnceTheLeaseIsOver(t *testing.T) {
	ethernet.Both(t, testNothingIsAnnouncedOnceTheLeaseIsOver)
}

func testNothingIsAnnouncedOnceTheLeaseIsOver(t *testing.T, addr netip.Addr) {
	only, v := []netip.Addr{addr}, vip.VIP{Addr: addr, Interface: "eth0"}
	s := stations(t, addr, "a", "b")
	a, b := s["a"], s["b"]
	a.install(t)
	heard := make(chan layer2.Conflict, 16)
	ears, err := b.ListenConflicts(v)
	ethernet.Must(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error)
	go func() { done <- ears.Run(ctx, func(c layer2.Conflict) { heard <- c }) }()
	ethernet.Must(t, a.say.Claim(v)) // with the fence closed: its first announcements come within 300 ms
	if got := b.asks(t); got != "" {
		t.Errorf("%s answers", got)
	}
	select {
	case c := <-heard:
		t.Errorf("announced without a lease: %+v", c)
	case <-time.After(400 * time.Millisecond): // the schedule's repeats at 100 and 300 ms
	}
	ethernet.Must(t, a.fence.Renew(only, time.Minute))
	if c := await.From(t, heard); c.MAC.String() != a.MAC || c.Addr != addr || c.Interface != "eth0" { // the schedule goes on when the lease does
		t.Errorf("heard %+v", c)
	}
	cancel()
	ethernet.Must(t, await.From(t, done))
}

// The host's own connections keep the host's own source, whatever it has besides.
func TestTheHostNeverChoosesTheVIPAsSource(t *testing.T) {
	ethernet.Both(t, testTheHostNeverChoosesTheVIPAsSource)
}

func testTheHostNeverChoosesTheVIPAsSource(t *testing.T, addr netip.Addr) {
	a := stations(t, addr, "a")["a"]
	a.install(t)
	ethernet.Must(t, a.fence.Renew([]netip.Addr{addr}, time.Minute))
	a.Sh(t, "ip link add link eth0 name bare type macvlan && ip link set bare up")
	ethernet.Must(t, a.say.Claim(vip.VIP{Addr: addr, Interface: "bare"}))
	partner := netip.MustParseAddr("203.0.113.5")
	if addr.Is6() {
		partner = netip.MustParseAddr("2001:db8:5::5")
	}
	a.Sh(t, "ip route add "+partner.String()+" dev bare")
	for _, dst := range []netip.Addr{partner, addr.Next()} {
		out := a.Sh(t, "ip route get "+dst.String())
		if !strings.Contains(out, "src "+a.Self(addr).String()+" ") {
			t.Errorf("to %s: %s", dst, out)
		}
	}
}

// The first announcement is on the wire when Claim returns, as request and as reply,
// for every address; nothing follows a Release.
func TestClaimAnnouncesBeforeItReturns(t *testing.T) {
	s := stations(t, addr, "a", "b")
	a := s["a"]
	a.install(t)
	ears := s["b"].Hear(t, unix.ETH_P_ARP)
	ethernet.Must(t, a.fence.Renew(only, time.Minute))
	ethernet.Must(t, a.say.Claim(v))
	ethernet.Must(t, a.say.Release(v))
	interfaceAddrs, err := a.InterfaceAddrs(v)
	ethernet.Must(t, err)
	const marker = 26
	ethernet.Must(t, a.Send(interfaceAddrs[0].Index, layer2.ARP(marker, interfaceAddrs[0].MAC, addr, nil, addr)))
	for _, want := range []byte{layer2.Request, layer2.Reply, marker} {
		buf := make([]byte, 64)
		_, _, err := ears.ReadFrom(buf)
		ethernet.Must(t, err)
		op, sender, target := buf[21], net.HardwareAddr(buf[22:28]).String(), net.HardwareAddr(buf[32:38]).String()
		if op != want || netip.AddrFrom4([4]byte(buf[28:32])) != addr || sender != a.MAC {
			t.Fatalf("heard operation %d of %s, want %d of %s", op, sender, want, a.MAC)
		}
		if want == layer2.Reply && target != a.MAC {
			t.Errorf("the reply is for %s: Linux takes it for gratuitous when it is for its sender", target)
		}
	}
	ethernet.Must(t, ears.SetReadDeadline(time.Now().Add(200*time.Millisecond))) // the schedule's next is at 100 ms
	if _, _, err := ears.ReadFrom(make([]byte, 64)); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("announced after Release (%v)", err)
	}
}

func TestNothingIsLeftOnTheHost(t *testing.T) { ethernet.Both(t, testNothingIsLeftOnTheHost) }

func testNothingIsLeftOnTheHost(t *testing.T, addr netip.Addr) {
	only, v := []netip.Addr{addr}, vip.VIP{Addr: addr, Interface: "eth0"}
	a := stations(t, addr, "a")["a"]
	a.Sh(t, `nft 'table arp mine { chain c { type filter hook output priority 0; }; }; table ip mine { set s { type ipv4_addr; elements = { 192.0.2.10 }; }; }; table ip6 mine { chain c { }; }'`)
	a.Sh(t, "ip addr add 198.51.100.7/32 dev lo")
	// ip warns about the namespaces that other tests are creating at that moment.
	state := func() string {
		return a.Sh(t, "{ nft list ruleset; ip addr; ip route show table all; ip link; } 2>/dev/null")
	}
	ethernet.Eventually(t, "the kernel has settled its IPv6 address", func() bool { return !strings.Contains(state(), "tentative") })
	before := state()
	a.install(t)
	ethernet.Must(t, a.fence.Renew(only, time.Minute))
	ethernet.Must(t, a.say.Claim(v))
	if s := state(); !strings.Contains(s, "sally_fence") || !strings.Contains(s, " "+addr.String()+"/") {
		t.Fatalf("nothing to clean up: %s", s)
	}
	a.say.Close()
	for range 2 {
		_, err := a.Reap(only)
		ethernet.Must(t, err)
		ethernet.Must(t, a.fence.Remove())
		ethernet.Must(t, a.InNamespace(func() error { return vxlan.Cleanup(t.Context(), slog.New(slog.DiscardHandler)) }))
		if after := state(); after != before {
			t.Errorf("before:\n%s\nafter:\n%s", before, after)
		}
	}
}
