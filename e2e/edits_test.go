package e2e

import (
	"errors"
	"net/netip"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/lab"
)

// The holder has the edit before the agent, and drops the SYNs that the node still sends to the old VIP.
func TestAConnectDuringAChangeOfItsVIPDoesNotHang(t *testing.T) {
	t.Parallel()
	repeats(t, "./agent/sweep TestAConnectHasTimeForItsAnswerAfterAnEdit")
	old, next := []netip.Addr{theVIP, theVIP6}, []netip.Addr{otherVIP, lab.Twin(otherVIP)}
	w := newWorld(t, lab.Options{Everyday: true, Nodes: 2, GatewayNodes: []int{1}, VIPs: slices.Concat(old, next)})
	w.must(w.Manifests.WriteRoute("payments", poolSpec(old, "")))
	w.begin()
	var targets []netip.Addr
	for i, f := range families {
		w.seenEventually(selected(2), f.partner, old[i])
		targets = append(targets, f.partner, w.dialled(2, f.partner))
	}
	agent, err := w.Program(lab.Agent, 2)
	w.must(err)
	w.must(agent.Pause())
	w.must(w.Manifests.WriteRoute("payments", poolSpec(next, "")))
	w.await(func() error {
		if _, err := w.SeenAs(selected(2), partner, time.Second); err == nil {
			return errors.New("the holder still accepts the old VIP")
		}
		return nil
	})
	ended := make(chan error, len(targets))
	for _, to := range targets {
		go func() {
			_, err := w.SeenAs(selected(2), to, await.Limit)
			ended <- err
		}()
	}
	await.True(t, "all connects have begun", func() bool {
		sockets, _ := w.Exec(selected(2), "ss", "-Htn", "state", "syn-sent")
		return strings.Count(sockets, "\n") >= len(targets)
	})
	w.must(agent.Continue())
	for range targets {
		if err := await.From(t, ended); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("a connect ends with %v, and is not refused", err)
		}
	}
	for i, f := range families {
		w.sees(selected(2), w.dialled(2, f.partner), next[i])
	}
	w.noLeak()
}
