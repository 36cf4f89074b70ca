package e2e

import (
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/lab"
)

// The long lease keeps the killed holder's fence open for seconds.
func TestAKilledHolderAcceptsNoNewConnection(t *testing.T) {
	inAreaImpaired(t)
	w := prepareFor(t, lab.Options{Nodes: 2, GatewayNodes: []int{1}, GatewayArgs: []string{"--timing", "wan"}}, families)
	w.nft("n1", "table ip sally_alive { }") // as after the restore of a saved ruleset
	w.begin()
	for _, f := range families {
		w.seenEventually(selected(2), f.partner, f.vip)
	}
	idle := w.openWaiting([]string{selected(2)}, partner, partner6)
	w.must(w.gateway(1).Kill())
	await.True(t, "the process has ended", func() bool { return !w.gateway(1).Alive() })
	for _, f := range families {
		if seen, err := w.SeenAs(selected(2), f.partner, 500*time.Millisecond); err == nil {
			t.Errorf("a new connection to %s is accepted as %v", f.partner, seen)
		}
	}
	w.hearsThePartner(idle) // this also proves that the fence was open
}
