package relay

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/ethernet"
	"github.com/sallyport/sallyport/vip"
	"github.com/sallyport/sallyport/vip/layer2"
)

func TestASuccessorHasRoomForABurst(t *testing.T) {
	ethernet.Both(t, func(t *testing.T, addr netip.Addr) {
		s := ethernet.New(t, "a")["a"]
		s.Sh(t, "ip ntable change name "+layer2.FamilyOf(addr).Neighbours+" dev eth0 queue 150")
		was := room(t, s, addr)
		for name, end := range map[string]func(*Relay) error{
			"a moment": func(r *Relay) error { r.of(addr).takeoverTimer.Reset(0); return nil },
			"a stop":   (*Relay).Stop,
			"a crash":  func(*Relay) error { next, _ := open(t, s, addr); return next.Remove() },
		} {
			r, _ := open(t, s, addr)
			ethernet.Eventually(t, "the test holds the timer", func() bool {
				ethernet.Must(t, r.PrepareTakeover(vip.VIP{Addr: addr, Interface: "eth0"}))
				f := r.of(addr)
				f.mu.Lock()
				defer f.mu.Unlock()
				return f.takeoverTimer != nil && f.takeoverTimer.Stop()
			})
			enlarged := room(t, s, addr)
			if name == "a moment" { // the handover of another VIP ends meanwhile
				ethernet.Must(t, r.Up(t.Context(), addr, nil))
				ethernet.Must(t, r.Down(addr))
			}
			if enlarged == was || room(t, s, addr) == was {
				t.Fatalf("the heir has room for only %s bytes", was)
			}
			ethernet.Must(t, end(r))
			ethernet.Eventually(t, "all is as before after "+name, func() bool {
				return room(t, s, addr) == was && !strings.Contains(s.Sh(t, "nft list tables"), "sally_relay")
			})
		}
	})
}
