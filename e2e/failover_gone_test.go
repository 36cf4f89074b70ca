package e2e

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/lab"
)

// TestAVIPThatNoGatewayHasEndsItsConnections after its route got another one: those of TCP are
// reset, datagrams go on as new ones do.
func TestAVIPThatNoGatewayHasEndsItsConnections(t *testing.T) {
	t.Parallel()
	repeats(t, "./agent/sweep TestFormerVIPs", "./agent/sweep TestVIPProbe")
	w := newWorld(t, lab.Options{GatewayArgs: unhurried, VIPs: []netip.Addr{theVIP, otherVIP}})
	route := func(vip netip.Addr) {
		w.must(w.Manifests.WriteRoute("payments", fmt.Sprintf("\nvip: %s\nnamespaceSelector: {}\ndestinations:\n- cidr: 203.0.113.5/32\n", vip)))
	}
	route(theVIP)
	w.begin()
	var streams []*lab.Stream
	var echoes []*lab.Echo
	for j := 1; j <= 3; j++ { // the holder's own node, and others
		w.seenEventually(selected(j), partner, theVIP)
		s, err := w.StartStream(selected(j), partner, 100*time.Millisecond)
		w.must(err)
		e, err := w.StartEcho(selected(j), partner, 100*time.Millisecond)
		w.must(err)
		streams, echoes = append(streams, s), append(echoes, e)
	}
	route(otherVIP)
	for j := 1; j <= 3; j++ {
		w.seenEventually(selected(j), partner, otherVIP, theVIP)
	}
	for _, s := range streams {
		w.goesOn(s)
	}
	w.Options.VIPs = []netip.Addr{otherVIP}
	for _, j := range slices.Backward(w.Options.GatewayNodes) {
		w.must(w.gateway(j).Stop())
		w.restartGateway(j)
	}
	for i, s := range streams {
		w.await(func() error {
			if err := s.Broken(); !errors.Is(err, syscall.ECONNRESET) {
				return fmt.Errorf("the connection of %s is not reset: %v", selected(i+1), err)
			}
			return nil
		})
		w.await(func() error {
			for _, x := range echoes[i].Since(time.Now().Add(-time.Second)).Exchanges {
				if x.Source.Addr() == otherVIP {
					return nil
				}
			}
			return fmt.Errorf("no datagram of %s comes back by %s", selected(i+1), otherVIP)
		})
	}
	w.noLeak()
}
