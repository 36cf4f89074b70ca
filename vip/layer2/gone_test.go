package layer2

import (
	"context"
	"log/slog"
	"net/netip"
	"testing"

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/ethernet"
)

func TestAnAddressThatGoesIsToldOf(t *testing.T) {
	ethernet.Both(t, func(t *testing.T, addr netip.Addr) {
		a := stations(t, "a")["a"]
		a.Put(t, addr)
		looks := make(chan int, 64)
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error)
		go func() {
			done <- a.WatchRemovals(ctx, []netip.Addr{addr}, slog.New(slog.DiscardHandler), func(present []netip.Addr) { looks <- len(present) })
		}()
		if await.From(t, looks) != 1 {
			t.Error("the address is not seen")
		}
		a.Sh(t, "ip addr del "+addr.String()+" dev eth0")
		for await.From(t, looks) > 0 { // until it is told
		}
		cancel()
		ethernet.Must(t, await.From(t, done))
	})
}
