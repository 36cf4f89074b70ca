package fence

import (
	"context"
	"fmt"
	"net/netip"
	"os/exec"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/e2e/ethernet"
	"github.com/sallyport/sallyport/internal/boottime"
	"github.com/sallyport/sallyport/vip/layer2"
)

// What a heartbeat pays for the fence, alone and beside a service proxy that writes
// thousands of elements and rules at a time.
func BenchmarkRenew(b *testing.B) {
	for _, beside := range []bool{false, true} {
		b.Run(fmt.Sprintf("beside_nft=%v", beside), func(b *testing.B) {
			a := stations(b, addr, "a")["a"]
			a.install(b)
			if beside {
				stop, done := make(chan struct{}), make(chan struct{})
				big := bigTransaction()
				go func() {
					defer close(done)
					for {
						select {
						case <-stop:
							return
						default:
							cmd := exec.Command("ip", "netns", "exec", a.NS.Name, "nft", "-f", "-")
							cmd.Stdin = strings.NewReader(big)
							if out, err := cmd.CombinedOutput(); err != nil {
								b.Errorf("%v: %s", err, out)
								return
							}
						}
					}
				}()
				defer func() { close(stop); <-done }()
			}
			var took []time.Duration
			for b.Loop() {
				begun := time.Now()
				ethernet.Must(b, a.fence.Renew(only, time.Second))
				took = append(took, time.Since(begun))
				<-time.After(time.Millisecond)
			}
			ethernet.Report(b, took)
		})
	}
}

func bigTransaction() string {
	var s strings.Builder
	s.WriteString("add table ip big\ndelete table ip big\ntable ip big { map m { type ipv4_addr : mark; elements = {")
	for i := range 5000 {
		fmt.Fprintf(&s, "10.0.%d.%d : %d,", i>>8, i&255, i+1)
	}
	s.WriteString("}; }; chain x {\n")
	for i := range 2000 {
		fmt.Fprintf(&s, "ip saddr 10.0.0.1 ip daddr 10.0.%d.%d counter accept\n", i>>8, i&255)
	}
	s.WriteString("}\n}\n")
	return s.String()
}

// How long after a renewal for 100 ms another host still gets answers.
func BenchmarkExpiry(b *testing.B) {
	s := stations(b, addr, "a", "b")
	a, asker := s["a"], s["b"]
	a.install(b)
	a.Sh(b, "ip addr add 192.0.2.10/32 dev eth0")
	ears := asker.Hear(b, unix.ETH_P_ARP)
	at, err := asker.InterfaceAddrs(v)
	ethernet.Must(b, err)
	ask := layer2.ARP(layer2.Request, at[0].MAC, netip.MustParseAddr("192.0.2.2"), nil, addr)
	var took []time.Duration
	for b.Loop() {
		begun := boottime.Now()
		ethernet.Must(b, a.fence.RenewUntil(only, begun+100*time.Millisecond))
		ctx, cancel := context.WithTimeout(context.Background(), 130*time.Millisecond)
		sent := make(chan struct{})
		go func() {
			defer close(sent)
			for ctx.Err() == nil {
				_ = asker.Send(at[0].Index, ask)
				<-time.After(500 * time.Microsecond)
			}
		}()
		ethernet.Must(b, ears.SetReadDeadline(time.Now().Add(130*time.Millisecond)))
		var last time.Duration
		for buf := make([]byte, 64); ; {
			if _, _, err := ears.ReadFrom(buf); err != nil {
				break
			}
			last = boottime.Now() - begun
		}
		cancel()
		<-sent
		took = append(took, last)
	}
	ethernet.Report(b, took)
}
