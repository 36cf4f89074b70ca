package layer2

import (
	"context"
	"log/slog"
	"net/netip"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/internal/segment"
	"github.com/sallyport/sallyport/vip"
)

func (s station) prepare(t *testing.T, vips ...vip.VIP) {
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- s.Prepare(ctx, vips, slog.New(slog.DiscardHandler)) }()
	t.Cleanup(func() {
		cancel()
		segment.Must(t, await.From(t, done))
	})
}

// The VIP's interface has no address, and the route back to the partner leads through another interface.
func TestALooseFilterPassesRepliesOnAnInterfaceWithoutAnAddress(t *testing.T) {
	s := stations(t, "a", "b")
	a, b := s["a"], s["b"]
	a.Sh(t, `sysctl -qw net.ipv4.conf.all.rp_filter=2; ip -4 addr flush dev eth0
		ip link add inside up type veth peer name far; ip link set far up; ip addr add 10.0.0.1/24 dev inside; ip route add default via 10.0.0.254`)
	a.prepare(t, v)
	segment.Must(t, a.Add(a.end(t, v)))
	segment.Eventually(t, "the interface has the placeholder", func() bool { return a.Has(t, placeholder) })
	listener := a.UDP(t, addr, 7)
	_, err := b.UDP(t, b.Self(addr), 0).WriteToUDPAddrPort([]byte("reply"), netip.AddrPortFrom(addr, 7))
	segment.Must(t, err)
	segment.Read(t, listener)
	a.Sh(t, "ip addr add 192.0.2.1/24 dev eth0")
	segment.Eventually(t, "the placeholder goes when the interface has an address", func() bool { return !a.Has(t, placeholder) })
}

func TestTheHeldDeviceStaysDownAndKeepsItsName(t *testing.T) {
	a := stations(t, "a")["a"]
	a.prepare(t, v)
	isDown := func() bool {
		return strings.Contains(a.Sh(t, "ip -o link"), HeldDevice+": <POINTOPOINT,MULTICAST,NOARP>")
	}
	for _, damage := range []string{"set %s up", "set %s name other", "del %s"} {
		segment.Eventually(t, "the device is there, and down", isDown)
		a.Sh(t, "ip link "+strings.Replace(damage, "%s", HeldDevice, 1))
	}
	segment.Eventually(t, "the device is there, and down", isDown)
}
