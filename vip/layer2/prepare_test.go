package layer2

import (
	"context"
	"log/slog"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/ethernet"
	"github.com/sallyport/sallyport/vip"
)

func (s station) prepare(t *testing.T, vips ...vip.VIP) {
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- s.Prepare(ctx, vips, slog.New(slog.DiscardHandler)) }()
	t.Cleanup(func() {
		cancel()
		ethernet.Must(t, await.From(t, done))
	})
}

func TestTheHeldDeviceStaysDownAndKeepsItsName(t *testing.T) {
	a := stations(t, "a")["a"]
	a.prepare(t, v)
	isDown := func() bool {
		return strings.Contains(a.Sh(t, "ip -o link"), HeldDevice+": <POINTOPOINT,MULTICAST,NOARP>")
	}
	for _, damage := range []string{"set %s up", "set %s name other", "del %s"} {
		ethernet.Eventually(t, "the device is there, and down", isDown)
		a.Sh(t, "ip link "+strings.Replace(damage, "%s", HeldDevice, 1))
	}
	ethernet.Eventually(t, "the device is there, and down", isDown)
}
