package fence

import (
	"context"
	"log/slog"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/ethernet"
	"github.com/sallyport/sallyport/internal/boottime"
)

func TestTheFenceIsRestoredWithoutARenewal(t *testing.T) {
	a := stations(t, addr, "a")["a"]
	a.install(t)
	tables := func() (all string) {
		for _, family := range []string{"arp", "ip", "netdev"} {
			all += a.Sh(t, "nft -s list table "+family+" sally_fence || true")
		}
		return all
	}
	whole := tables()
	a.fence.loop.Resync = time.Hour
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error)
	go func() { ended <- a.fence.Follow(ctx, slog.New(slog.DiscardHandler)) }()
	for _, damage := range []string{
		"flush ruleset", "delete table netdev sally_fence", "flush chain arp sally_fence output", "flush set ip sally_fence vips",
		"insert rule ip sally_fence postrouting accept",
	} {
		a.Sh(t, "nft "+damage)
		await.True(t, "the fence is restored after "+damage, func() bool { return tables() == whole })
	}
	cancel()
	ethernet.Must(t, await.From(t, ended))
}

func TestARepairReopensOnlyTheLeasesThatLast(t *testing.T) {
	s := stations(t, addr, "a", "b")
	a := s["a"]
	released := addr.Next()
	expired := released.Next()
	a.Sh(t, "ip addr add 192.0.2.10/32 dev eth0")
	ethernet.Must(t, a.fence.Install(t.Context(), []netip.Addr{addr, released, expired}, time.Hour))
	ethernet.Must(t, a.fence.Guard(t.Context(), "eth0"))
	until := boottime.Now() + 10*time.Minute
	ethernet.Must(t, a.fence.RenewUntil([]netip.Addr{addr, released}, until))
	ethernet.Must(t, a.fence.Close([]netip.Addr{released}))
	_ = a.fence.Renew([]netip.Addr{expired}, 50*time.Millisecond) // a stall may make it too late
	await.True(t, "the short lease ends", func() bool { return !a.fence.IsOpen(expired) })
	for _, damage := range []string{"flush ruleset", "delete table arp sally_fence", "delete table netdev sally_fence"} {
		a.Sh(t, "nft "+damage)
		if len(a.fence.Pending()) == 0 {
			t.Errorf("nothing is pending after %s", damage)
		}
		ethernet.Must(t, a.fence.Repair(t.Context()))
		left := until - boottime.Now()
		held, err := a.fence.Held()
		if err != nil || len(held) != 1 || held[addr] == 0 || held[addr] > left {
			t.Errorf("after %s, the fence is open for %v, %v; want only %s, for at most %s", damage, held, err, addr, left)
		}
		await.True(t, "the holder answers after "+damage, func() bool { return s["b"].asks(t) == a.MAC })
	}
}

// A renewal that only extends leaves the guard closed, and nothing tells its sender.
func TestAFlushedSetIsOpenedAgain(t *testing.T) {
	s := stations(t, addr, "a", "b")
	a := s["a"]
	a.Sh(t, "ip addr add 192.0.2.10/32 dev eth0")
	ethernet.Must(t, a.fence.Install(t.Context(), []netip.Addr{addr}, time.Hour))
	ethernet.Must(t, a.fence.Guard(t.Context(), "eth0"))
	ethernet.Must(t, a.fence.Renew([]netip.Addr{addr}, 10*time.Minute))
	a.Sh(t, "nft flush set netdev sally_fence held")
	if pending := a.fence.Pending(); len(pending) != 1 || pending[0].String() != "set netdev sally_fence held: lacks 192.0.2.10" {
		t.Errorf("pending is %v", pending)
	}
	ethernet.Must(t, a.fence.Repair(t.Context()))
	ethernet.Must(t, a.fence.Renew([]netip.Addr{addr}, 10*time.Minute))
	await.True(t, "the holder answers", func() bool { return s["b"].asks(t) == a.MAC })
}

// A gateway that hangs restores nothing, so its fence must survive a firewall's reload. Its successor must be able to replace it.
func TestAnOwnedFenceSurvivesAFlush(t *testing.T) {
	s := stations(t, addr, "a", "b")
	a, b := s["a"], s["b"]
	a.Put(t, addr)
	a.fence.Own()
	a.install(t)
	if !strings.Contains(a.Sh(t, "nft list table ip sally_fence"), "owner") {
		t.Skip("tables that outlive their owner need Linux 6.9")
	}
	a.Sh(t, "nft flush ruleset")
	if got := b.asks(t); got != "" {
		t.Errorf("after the flush, %s answers without a lease", got)
	}
	ethernet.Must(t, a.fence.Stop())
	next, err := New(a.Host)
	ethernet.Must(t, err)
	defer next.Stop()
	ethernet.Must(t, next.Install(t.Context(), only, time.Minute))
	ethernet.Must(t, next.Renew(only, time.Minute))
	await.True(t, "the successor's fence opens", func() bool { return b.asks(t) == a.MAC })
}
