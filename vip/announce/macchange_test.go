package announce

import (
	"context"
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/await"

	"github.com/mdlayher/packet"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/e2e/ethernet"
	"github.com/sallyport/sallyport/vip"
)

const another = "02:00:00:00:00:99"

// says waits for the next announcement and gives the MAC that it names.
func says(t *testing.T, ears *packet.Conn, addr netip.Addr, within time.Duration) string {
	t.Helper()
	ethernet.Must(t, ears.SetReadDeadline(time.Now().Add(within)))
	for frame := make([]byte, 128); ; {
		_, _, err := ears.ReadFrom(frame)
		ethernet.Must(t, err)
		if addr.Is4() {
			return net.HardwareAddr(frame[22:28]).String()
		}
		if frame[54] == 136 && netip.AddrFrom16([16]byte(frame[62:])) == addr {
			return net.HardwareAddr(frame[80:86]).String()
		}
	}
}

// A bond that fails over and a bridge that loses a port change their MAC while the VIP is held.
func TestAVIPIsAnnouncedAnewWhenItsInterfaceGetsAnotherMAC(t *testing.T) {
	ethernet.Both(t, testAVIPIsAnnouncedAnewWhenItsInterfaceGetsAnotherMAC)
}

func testAVIPIsAnnouncedAnewWhenItsInterfaceGetsAnotherMAC(t *testing.T, addr netip.Addr) {
	only, v := []netip.Addr{addr}, vip.VIP{Addr: addr, Interface: "eth0"}
	s := stations(t, addr, "a", "b")
	a, b := s["a"], s["b"]
	a.install(t)
	ears, frames := b.Hear(t, unix.ETH_P_ARP), 2
	if addr.Is6() {
		ears, frames = b.Hear(t, unix.ETH_P_IPV6), 1
	}
	ethernet.Must(t, a.fence.Renew(only, 10*time.Minute))
	ethernet.Must(t, a.say.Claim(v))
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error)
	go func() { done <- a.say.FollowMACChanges(ctx) }()
	for range frames * len(vip.Schedule) { // what comes after is due in vip.Repeat
		if got := says(t, ears, addr, time.Minute); got != a.MAC {
			t.Errorf("%s is announced, want %s", got, a.MAC)
		}
	}
	a.Sh(t, "ip link set eth0 address "+another)
	if got := says(t, ears, addr, vip.Repeat/2); got != another {
		t.Errorf("%s is announced, want %s", got, another)
	}
	ethernet.Eventually(t, "the host answers with its new MAC", func() bool { return b.asks(t) == another })
	cancel()
	ethernet.Must(t, await.From(t, done))
	a.Sh(t, "ip link set eth0 address "+a.MAC)
	a.say.Defend(v) // each announcement looks for itself, should the kernel's word of the change be lost
	ethernet.Eventually(t, "the MAC is read for each announcement", func() bool { return says(t, ears, addr, time.Minute) == a.MAC })
}
