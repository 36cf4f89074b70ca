package announce

import (
	"encoding/binary"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"sync"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/ethernet"
	"github.com/sallyport/sallyport/vip"
	"github.com/sallyport/sallyport/vip/relay"
)

// What is sent to a VIP while it moves arrives at the one or the other, late perhaps.
func TestNothingIsLostWhileAVIPMoves(t *testing.T) {
	ethernet.Both(t, func(t *testing.T, addr netip.Addr) {
		v := vip.VIP{Addr: addr, Interface: "eth0"}
		s := stations(t, addr, "a", "b", "c")
		var mu sync.Mutex
		came := map[uint32]bool{}
		relays := map[string]*relay.Relay{}
		for _, name := range []string{"a", "b"} {
			s[name].install(t)
			r, err := relay.New(s[name].Host, []vip.VIP{v}, 4793, slog.New(slog.DiscardHandler))
			ethernet.Must(t, err)
			defer r.Stop()
			s[name].say.SetRelay(r)
			ears, err := s[name].ListenConflicts(v) // as each gateway does, which is asked for the VIP from then on
			ethernet.Must(t, err)
			defer ears.Close()
			relays[name] = r
			in := s[name].UDP(t, netip.IPv6Unspecified(), 7)
			go func() {
				for buf := make([]byte, 4); ; {
					if _, err := in.Read(buf); err != nil {
						return
					}
					mu.Lock()
					came[binary.BigEndian.Uint32(buf)] = true
					mu.Unlock()
				}
			}()
		}
		claim := func(name string) {
			ethernet.Must(t, s[name].fence.Renew([]netip.Addr{addr}, 10*time.Second))
			ethernet.Must(t, s[name].say.Claim(v))
		}
		claim("a")
		out := s["c"].UDP(t, s["c"].Self(addr), 9)
		var sent uint32
		over, ended, busy := make(chan struct{}), make(chan struct{}), make(chan struct{})
		go func() { // others change interfaces, which the kernel does one at a time
			defer close(busy)
			for {
				select {
				case <-over:
					return
				default:
					s["a"].Sh(t, "ip link add other type veth peer name rest && ip link del other")
				}
			}
		}()
		go func() {
			defer close(ended)
			for {
				select {
				case <-over:
					return
				case <-time.After(time.Duration(rand.IntN(6000)) * time.Microsecond): // seldom enough to ask for the VIP at any moment
					sent++
					_, _ = out.WriteToUDPAddrPort(binary.BigEndian.AppendUint32(nil, sent), netip.AddrPortFrom(addr, 7))
				}
			}
		}()
		from, to := "a", "b"
		for range 60 {
			ethernet.Must(t, relays[from].Up(t.Context(), addr, nil))
			ethernet.Must(t, s[from].say.Release(v))
			ethernet.Must(t, s[from].fence.Close([]netip.Addr{addr}))
			claim(to)
			<-time.After(20 * time.Millisecond)
			ethernet.Must(t, relays[from].Down(addr))
			from, to = to, from
		}
		close(over)
		await.From(t, ended)
		await.From(t, busy)
		ethernet.Eventually(t, "all arrive", func() bool {
			mu.Lock()
			defer mu.Unlock()
			return len(came) == int(sent)
		})
	})
}
