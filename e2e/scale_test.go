package e2e

import (
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/lab"
)

// A gateway that never saw a pod selected learns of it from its connections: from the holder's, or from its own kernel's.
func TestManyRestartsKeepTheConnectionsOfAPodThatIsNoLongerSelected(t *testing.T) {
	for name, gateways := range map[string][]int{"replicated": {1, 2, 3}, "alone": {1}} {
		t.Run(name, func(t *testing.T) {
			w := start(t, lab.Options{Nodes: 4, GatewayNodes: gateways})
			holder := w.holder()
			w.seenEventually(selected(4), partner, theVIP)
			s, err := w.StartListening(selected(4), partner)
			w.must(err)
			defer s.Stop()
			w.must(w.Annotate(selected(4), ""))
			w.await(func() error {
				if w.status(lab.Gateway, holder).Routes[0].Pods != 3 {
					return errors.New("the pod is still selected")
				}
				return nil
			})
			w.goesOn(s)
			standbys := others(gateways, holder)
			for _, j := range standbys {
				w.must(w.Reboot(j))
				w.must(os.RemoveAll(w.StateDir(lab.Gateway, j)))
				w.startAfterBoot(j)
				w.inStep(holder, standbys...)
			}
			w.must(w.gateway(holder).Kill())
			if len(standbys) == 0 {
				w.restartGateway(holder)
				standbys = gateways
			}
			heir := w.awaitHolder(standbys...)
			w.goesOn(s)
			w.noLeak()

			other, err := w.Pod(unselected(4))
			w.must(err)
			routes, err := w.Exec(lab.NodeName(heir), "ip", "route", "show", "table", "all", other.Addr.String())
			if w.must(err); strings.TrimSpace(routes) != "" {
				t.Errorf("the gateway has a route to a pod that was never selected: %s", routes)
			}
		})
	}
}
