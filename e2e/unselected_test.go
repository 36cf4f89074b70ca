package e2e

import (
	"fmt"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/lab"
)

// A pod that an exclusive route could select stays blocked, and its agent says how it can use the VIP.
func TestAnUnselectedCallerGetsAHint(t *testing.T) {
	t.Parallel()
	w := newWorld(t, lab.Options{Nodes: 1, GatewayArgs: alone.GatewayArgs})
	w.must(w.Manifests.WriteRoute("payments", payments+"exclusive: true\n"))
	w.must(w.StartAll())
	w.awaitReady()
	w.seenEventually(selected(1), partner, theVIP)
	w.await(func() error {
		if out, err := w.Exec(unselected(1), "ping", "-c1", "-W0.2", partner.String()); err == nil {
			t.Fatalf("the pod has reached the partner: %s", out)
		}
		notes := fmt.Sprint(w.status(lab.Agent, 1).Notes)
		if !strings.Contains(notes, unselected(1)) || !strings.Contains(notes, "and was blocked. To use the VIP "+theVIP.String()) {
			return fmt.Errorf("the notes are %s", notes)
		}
		return nil
	})
}
