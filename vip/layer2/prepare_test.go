package layer2

import (
	"context"
	"log/slog"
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

func TestAnInterfaceIsLeftWithoutAnAddress(t *testing.T) {
	a := stations(t, "a")["a"]
	a.Sh(t, "ip -4 addr flush dev eth0; ip addr add 127.83.0.4/32 dev eth0")
	a.prepare(t, v)
	segment.Must(t, a.Add(a.end(t, v)))
	segment.Eventually(t, "the interface has no address", func() bool { return a.Sh(t, "ip -4 -o addr show dev eth0") == "" })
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
