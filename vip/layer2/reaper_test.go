package layer2_test

import (
	"context"
	"log/slog"
	"net/netip"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/ethernet"
	"github.com/sallyport/sallyport/vip"
	"github.com/sallyport/sallyport/vip/fence"
	"github.com/sallyport/sallyport/vip/layer2"
)

// closing says that an open fence is about to close, so that the reaper looks again at its soonest.
type closing struct{ *fence.Fence }

func (f closing) Held() (map[netip.Addr]time.Duration, error) {
	held, err := f.Fence.Held()
	for addr := range held {
		held[addr] = time.Millisecond
	}
	return held, err
}

// The node agent's view: the gateway's process is stopped or killed while its kernel
// has the address.
func TestReaperRemovesWhatNobodyHolds(t *testing.T) {
	ethernet.Both(t, testReaperRemovesWhatNobodyHolds)
}

func testReaperRemovesWhatNobodyHolds(t *testing.T, addr netip.Addr) {
	a := ethernet.New(t, "a")["a"]
	only := []netip.Addr{addr}
	h, err := layer2.OpenAt(a.Handle)
	ethernet.Must(t, err)
	defer h.Close()
	holder, err := fence.New(h)
	ethernet.Must(t, err)
	defer holder.Stop()
	agent, err := fence.New(h)
	ethernet.Must(t, err)
	defer agent.Stop()
	claim := func() {
		interfaceAddrs, err := h.InterfaceAddrs(vip.VIP{Addr: addr, Interface: "eth0"})
		ethernet.Must(t, err)
		ethernet.Must(t, h.Add(interfaceAddrs[0]))
	}
	ethernet.Must(t, holder.Install(t.Context(), only, time.Minute))
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error)
	go func() {
		done <- layer2.NewReaper(h, closing{agent}, func() []netip.Addr { return only }, slog.New(slog.DiscardHandler)).Run(ctx)
	}()

	a.Put(t, addr.Next())
	for range 2 { // the watch goes back to sleep and wakes again
		ethernet.Must(t, holder.Renew(only, time.Minute))
		claim()
		for renewed := range 20 {
			<-time.After(10 * time.Millisecond) // four looks in all
			if !a.Has(t, addr) {
				t.Fatalf("removed under a living holder, renewal %d", renewed)
			}
			ethernet.Must(t, holder.Renew(only, time.Minute))
		}
		ethernet.Must(t, holder.Renew(only, 100*time.Millisecond)) // the holder's last
		ethernet.Eventually(t, "the address is removed", func() bool { return !a.Has(t, addr) })
		if held, err := holder.Held(); err != nil || len(held) != 0 {
			t.Errorf("removed while held: %v, %v", held, err)
		}
	}
	if !a.Has(t, addr.Next()) {
		t.Error("an address that is not ours was removed")
	}
	// A host without a fence is no holder either.
	ethernet.Must(t, holder.Renew(only, 10*time.Second))
	claim()
	ethernet.Must(t, holder.Remove())
	ethernet.Eventually(t, "the address is removed with the fence gone", func() bool { return !a.Has(t, addr) })
	cancel()
	ethernet.Must(t, await.From(t, done))
}

// alwaysOpen is a fence that is always about to close. It counts how often it is read.
type alwaysOpen struct {
	addr  netip.Addr
	reads atomic.Int32
}

func (f *alwaysOpen) Held() (map[netip.Addr]time.Duration, error) {
	f.reads.Add(1)
	return map[netip.Addr]time.Duration{f.addr: time.Millisecond}, nil
}

// With IPVS, a node has an address for each Service. The reaper asks for the VIPs whenever it has listed them all.
func TestReaperListsNoAddressesWhileTheFenceIsOpen(t *testing.T) {
	open := &alwaysOpen{addr: netip.MustParseAddr("192.0.2.10")}
	h, err := layer2.OpenAt(ethernet.New(t, "a")["a"].Handle)
	ethernet.Must(t, err)
	defer h.Close()
	interfaceAddrs, err := h.InterfaceAddrs(vip.VIP{Addr: open.addr, Interface: "eth0", Routed: true})
	ethernet.Must(t, err)
	h.SetLease(time.Hour)
	ethernet.Must(t, h.Add(interfaceAddrs[0]))
	listings := 0
	vips := func() []netip.Addr {
		listings++
		return []netip.Addr{open.addr}
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error)
	go func() { done <- layer2.NewReaper(h, open, vips, slog.New(slog.DiscardHandler)).Run(ctx) }()
	for range 30 {
		ethernet.Must(t, h.RenewLifetime(interfaceAddrs[0]))
		before := open.reads.Load()
		ethernet.Eventually(t, "the fence is read again", func() bool { return open.reads.Load() > before })
	}
	cancel()
	if ethernet.Must(t, <-done); listings > 10 { // the new interfaces' IPv6 addresses cause a few
		t.Errorf("the reaper has listed the addresses %d times", listings)
	}
}

// ip adds an address without a protocol, as kernels before Linux 5.18 list all. The agent has no route for the VIP yet.
func TestReaperWatchesAHeldAddressThatItDoesNotKnowYet(t *testing.T) {
	open := &alwaysOpen{addr: netip.MustParseAddr("192.0.2.10")}
	a := ethernet.New(t, "a")["a"]
	h, err := layer2.OpenAt(a.Handle)
	ethernet.Must(t, err)
	defer h.Close()
	a.Sh(t, "ip address add dev eth0 192.0.2.10/32 scope host noprefixroute preferred_lft 0")
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error)
	none := func() []netip.Addr { return nil }
	go func() { done <- layer2.NewReaper(h, open, none, slog.New(slog.DiscardHandler)).Run(ctx) }()
	ethernet.Eventually(t, "the fence is read 20 times", func() bool { return open.reads.Load() >= 20 })
	cancel()
	ethernet.Must(t, await.From(t, done))
}
