package relay

import (
	"fmt"
	"net/netip"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/ethernet"
	"github.com/sallyport/sallyport/vip"
	"github.com/sallyport/sallyport/vip/layer2"
)

// What hosts sent to the one before the successor waits for it: the successor's own, which no
// kernel would take back as it is, and everybody else's, as it came.
func TestRelayKeepsPacketsForTheSuccessor(t *testing.T) {
	ethernet.Both(t, testRelayKeepsPacketsForTheSuccessor)
}

func testRelayKeepsPacketsForTheSuccessor(t *testing.T, addr netip.Addr) {
	s := ethernet.New(t, "a", "b", "c")
	before, successor, third := s["a"], s["b"], s["c"]
	r, _ := open(t, before, addr)
	before.Put(t, addr)
	for _, n := range []*ethernet.Station{successor, third} {
		n.Sends(t, addr, before.MAC)
	}
	// What waits, waits for as many questions: a busy machine may need longer than three seconds.
	before.Sh(t, "echo 60 >/proc/sys/net/"+settings(addr)+"mcast_solicit")
	at, home := netip.AddrPortFrom(addr, tunnel), before.UDP(t, addr, tunnel)
	fromSuccessor, fromThird := successor.UDP(t, successor.Self(addr), 0), third.UDP(t, third.Self(addr), 0)
	ethernet.Must(t, r.Up(t.Context(), addr, []netip.Addr{successor.Self(addr)}))
	ethernet.Must(t, r.Up(t.Context(), addr, []netip.Addr{addr.Next()})) // of another VIP, meanwhile
	_, err := fromSuccessor.WriteToUDPAddrPort([]byte("home"), at)
	ethernet.Must(t, err)
	if got := ethernet.Read(t, home); got != "home" {
		t.Errorf("a relay of an address that is here passed on: got %q", got)
	}
	ethernet.Must(t, r.StartRelaying(addr))
	before.Sh(t, "ip addr del "+addr.String()+" dev eth0")

	// What is for another card is heard by all of the segment, and not passed on.
	third.Sends(t, addr, "02:00:00:00:00:99")
	_, err = fromThird.WriteToUDPAddrPort([]byte("overheard"), at)
	ethernet.Must(t, err)
	third.Sends(t, addr, before.MAC)
	for _, text := range []string{"1", "2", "3"} {
		_, err = fromSuccessor.WriteToUDPAddrPort([]byte(text), at)
		ethernet.Must(t, err)
		_, err = fromThird.WriteToUDPAddrPort([]byte(text), at)
		ethernet.Must(t, err)
	}
	ethernet.Eventually(t, "all six wait", func() bool {
		n, err := r.Forwarded(addr)
		ethernet.Must(t, err)
		return n == 6
	})
	in := successor.UDP(t, netip.IPv6Unspecified(), tunnel)
	successor.Put(t, addr)
	from := map[netip.Addr]string{}
	for range 6 {
		buf := make([]byte, 64)
		n, sender, err := in.ReadFromUDPAddrPort(buf)
		ethernet.Must(t, err)
		from[sender.Addr().Unmap()] += string(buf[:n])
	}
	own := successor.Self(addr)
	if addr.Is4() { // which takes nothing from outside that has its own source
		own = before.Self(addr)
	}
	if len(from) != 2 || from[own] != "123" || from[third.Self(addr)] != "123" {
		t.Errorf("arrived: %v", from)
	}
	ethernet.Must(t, r.Down(addr))
	if _, err := r.Forwarded(addr); err != nil {
		t.Errorf("one user has gone and the relay with it: %v", err)
	}
	ethernet.Must(t, r.Down(addr))
	if _, err := r.Forwarded(addr); err == nil {
		t.Error("the relay stays without a user")
	}
}

// What has passed the relay while the address was here, and is routed when it is not, is lost.
func TestNothingSlipsPastTheRelay(t *testing.T) { ethernet.Both(t, testNothingSlipsPastTheRelay) }

func testNothingSlipsPastTheRelay(t *testing.T, addr netip.Addr) {
	s := ethernet.New(t, "a", "b")
	a, b := s["a"], s["b"]
	r, h := open(t, a, addr)
	// Somebody's rules stand between the relay and the routes.
	a.Sh(t, `sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1
		{ echo 'table inet strays { chain few {'; yes 'meta mark 77 accept' | head -1000; echo '}; chain pre { type filter hook prerouting priority -320; jump few; }
		chain forward { type filter hook forward priority 0; `+layer2.FamilyOf(addr).NFT.String()+` daddr `+addr.String()+` counter drop; }; }'; } | nft -f -`)
	b.Sends(t, addr, a.MAC)
	ethernet.Must(t, r.Up(t.Context(), addr, nil))
	ethernet.Must(t, r.StartRelaying(addr))
	far, vipAt := b.UDP(t, b.Self(addr), 8), netip.AddrPortFrom(addr, 7)
	over, ended := make(chan struct{}), make(chan struct{})
	var sent atomic.Int64
	go func() {
		defer close(ended)
		for {
			select {
			case <-over:
				return
			default:
				_, _ = far.WriteToUDPAddrPort([]byte("x"), vipAt)
				sent.Add(1)
			}
		}
	}()
	// A packet that has passed the relay already may stand still with its processor for the whole release.
	take := func(addr netip.Addr) error {
		err := r.StartRelaying(addr)
		for before := sent.Load(); sent.Load() == before; {
			runtime.Gosched()
		}
		return err
	}
	for range 50 {
		interfaceAddrs, err := h.InterfaceAddrs(vip.VIP{Addr: addr, Interface: "eth0"})
		ethernet.Must(t, err)
		ethernet.Must(t, h.Add(interfaceAddrs[0]))
		ethernet.Must(t, r.StopRelaying(addr))
		ethernet.Must(t, h.RemoveVIP(vip.VIP{Addr: addr, Interface: "eth0"}, take))
	}
	passed, err := r.Forwarded(addr)
	ethernet.Must(t, err)
	close(over)
	await.From(t, ended)
	if passed < 50 {
		t.Errorf("%d packets passed in 50 releases: the test sees nothing", passed)
	}
	var strays int
	_, counted, _ := strings.Cut(a.Sh(t, "nft list chain inet strays forward"), "packets ")
	_, err = fmt.Sscan(counted, &strays)
	ethernet.Must(t, err)
	if strays > 0 {
		t.Errorf("%d packets for the address were forwarded as any other", strays)
	}
}
