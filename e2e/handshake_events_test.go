package e2e

import (
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"testing"

	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/e2e/lab"
)

// The holder's kernel builds no event for the SYN-ACK of a steered connection. All other events remain, also those of other pods.
func TestOnlyASteeredSYNACKCausesNoEvent(t *testing.T) {
	t.Parallel()
	w := start(t, lab.Options{Nodes: 2, GatewayNodes: []int{1}})
	const synSent, synReceived, established, finWait, timeWait = 1, 2, 3, 4, 7
	for _, c := range []struct {
		pod   string
		to    netip.Addr
		zone  uint16
		muted bool
	}{{selected(2), partner, gatewayZone, true}, {unselected(1), lab.PublicAddr, 0, false}} {
		var listener *conntrack.Listener
		w.in("n1", func() (err error) { listener, err = conntrack.Listen(c.zone, conntrack.Everything); return err })
		var mu sync.Mutex
		var states []uint8
		var running sync.WaitGroup
		t.Cleanup(func() { running.Wait(); listener.Close() })
		running.Go(func() {
			_ = listener.Run(t.Context(), func(events []conntrack.Event) {
				mu.Lock()
				defer mu.Unlock()
				for _, e := range events {
					if e.Entry.Original.Dst == c.to {
						states = append(states, e.Entry.TCPState)
					}
				}
			})
		})
		w.await(func() error {
			_, err := w.SeenAs(c.pod, c.to, lab.ConnectTimeout)
			mu.Lock()
			defer mu.Unlock()
			for _, want := range []uint8{synSent, established, finWait, timeWait} {
				if !slices.Contains(states, want) {
					return fmt.Errorf("%s caused events with the states %v: %w", c.pod, states, err)
				}
			}
			if slices.Contains(states, synReceived) == c.muted {
				t.Errorf("%s caused events with the states %v", c.pod, states)
			}
			return nil
		})
	}
}
