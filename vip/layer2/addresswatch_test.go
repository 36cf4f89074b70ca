package layer2

import (
	"context"
	"log/slog"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/ethernet"
)

func TestWithoutAnAddress(t *testing.T) {
	a := stations(t, "a")["a"]
	own := netip.MustParseAddr("192.0.2.1")
	without := func(ctx context.Context, patience time.Duration) <-chan error {
		done := make(chan error, 1)
		go func() { done <- a.WaitUntilLost(ctx, own, patience, slog.New(slog.DiscardHandler)) }()
		return done
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := without(ctx, time.Hour)
	a.Sh(t, "ip addr del 192.0.2.1/24 dev eth0") // as a network manager does at its restart
	select {
	case err := <-done:
		t.Fatalf("gives up an address that may come back: %v", err)
	case <-time.After(2 * time.Second):
	}
	cancel()
	ethernet.Must(t, await.From(t, done))
	a.Sh(t, "ip addr add 192.0.2.1/24 dev eth0")
	done = without(t.Context(), time.Millisecond)
	a.Sh(t, "ip addr del 192.0.2.1/24 dev eth0; ip addr add 192.0.2.77/24 dev eth0")
	if err := await.From(t, done); err == nil || !strings.Contains(err.Error(), "without 192.0.2.1") {
		t.Errorf("ended with %v", err)
	}
}

// A gateway's pod gets a VIP as its --node-ip if other software has published that VIP as the Node's address.
func TestAHeldVIPIsNotTheHostsAddress(t *testing.T) {
	a := stations(t, "a")["a"]
	held := netip.MustParseAddr("192.0.2.10")
	ethernet.Must(t, a.Add(InterfaceAddr{Addr: held, Interface: "eth0"}))
	done := make(chan error, 1)
	go func() { done <- a.WaitUntilLost(t.Context(), held, time.Millisecond, slog.New(slog.DiscardHandler)) }()
	if err := await.From(t, done); err == nil || !strings.Contains(err.Error(), "without 192.0.2.10") {
		t.Errorf("ended with %v", err)
	}
}

// A network manager removes a leased address while the link is down. A program that ended then would be restarted with
// a growing backoff, and come back later than the link.
func TestAnOutageOfTheLinkIsNoNewAddress(t *testing.T) {
	a := stations(t, "a")["a"]
	done := make(chan error, 1)
	go func() {
		done <- a.WaitUntilLost(t.Context(), netip.MustParseAddr("192.0.2.1"), time.Millisecond, slog.New(slog.DiscardHandler))
	}()
	for _, change := range []string{"true", "ip addr del 192.0.2.1/24 dev eth0"} {
		a.Sh(t, change)
		select {
		case err := <-done:
			t.Fatalf("gives up an address that no other has replaced: %v", err)
		case <-time.After(time.Second):
		}
	}
	a.Sh(t, "ip addr add 192.0.2.77/24 dev eth0")
	if await.From(t, done) == nil {
		t.Error("a new address is no error")
	}
}
