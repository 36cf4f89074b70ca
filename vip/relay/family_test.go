package relay

import (
	"context"
	"log/slog"
	"net/netip"
	"strings"
	"testing"

	"github.com/florianl/go-nfqueue/v2"

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/ethernet"
	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/internal/netfilter"
	"github.com/sallyport/sallyport/internal/netfilter/nft"
	"github.com/sallyport/sallyport/vip"
)

func TestABrokenInterfaceTakesTheRelayFromItsOwnVIPOnly(t *testing.T) {
	s := ethernet.New(t, "a")["a"]
	s.Sh(t, "ip link add bare up type veth")
	healthy := vip.VIP{Addr: netip.MustParseAddr("192.0.2.10"), Interface: "eth0"}
	missing := vip.VIP{Addr: netip.MustParseAddr("198.51.100.10"), Interface: "out0"}
	unnumbered := vip.VIP{Addr: netip.MustParseAddr("203.0.113.10"), Interface: "bare"}
	_, h := open(t, s, healthy.Addr)
	r, err := New(h, []vip.VIP{missing, healthy, unnumbered}, 4793, slog.New(slog.DiscardHandler))
	ethernet.Must(t, err)
	defer r.Stop()
	ethernet.Must(t, r.Up(t.Context(), healthy.Addr, nil))
	if rules := s.Sh(t, "nft list table netdev sally_relay"); !strings.Contains(rules, "ip daddr 192.0.2.10") {
		t.Errorf("the relay is\n%s", rules)
	}
	for _, v := range []vip.VIP{missing, unnumbered} {
		if err := r.Up(t.Context(), v.Addr, nil); err == nil || !strings.Contains(err.Error(), v.Interface) {
			t.Errorf("the relay of the VIP on %s: %v", v.Interface, err)
		}
	}
}

func TestTheRelaysRemovalSparesQueuedPackets(t *testing.T) {
	ethernet.Both(t, testRemovalSparesQueuedPackets)
}

func testRemovalSparesQueuedPackets(t *testing.T, addr netip.Addr) {
	const number, dnsPort = 7, 53
	s := ethernet.New(t, "a")["a"]
	s.Sh(t, "ip link set lo up")
	r, h := open(t, s, addr)
	var queue *nfqueue.Nfqueue
	ethernet.Must(t, h.InNamespace(func() error {
		k, err := nft.NewTableReconciler()
		if err != nil {
			return err
		}
		defer k.Close()
		if queue, err = nfqueue.Open(&nfqueue.Config{NfQueue: number, MaxQueueLen: 8, Copymode: nfqueue.NfQnlCopyMeta}); err != nil {
			return err
		}
		return nft.KeepQueue(k, inet.FamilyOf(addr), &netfilter.Queue{Number: number, Mark: netfilter.Masked{Mask: 1}, SrcPort: dnsPort})
	}))
	defer queue.Close()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	held := make(chan uint32, 1)
	ethernet.Must(t, queue.RegisterWithErrorFunc(ctx, func(a nfqueue.Attribute) int { held <- *a.PacketID; return 0 }, func(error) int { return 1 }))
	server, pod := s.UDP(t, s.Self(addr), dnsPort), s.UDP(t, s.Self(addr), 5353)

	ethernet.Must(t, r.Up(t.Context(), addr, nil))
	_, err := server.WriteToUDPAddrPort([]byte("response"), netip.AddrPortFrom(s.Self(addr), 5353))
	ethernet.Must(t, err)
	id := await.From(t, held)
	ethernet.Must(t, r.Down(addr))
	if !r.of(addr).nfqueueHasPackets() {
		t.Fatal("the queued packet was dropped")
	}
	ethernet.Must(t, queue.SetVerdict(id, nfqueue.NfAccept))
	if got := ethernet.Read(t, pod); got != "response" {
		t.Errorf("got %q", got)
	}
	ethernet.Eventually(t, "the relay is removed", func() bool { return !strings.Contains(s.Sh(t, "nft list tables"), "sally_relay") })
}
