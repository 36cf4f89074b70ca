package k8s

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/cluster"
	"github.com/sallyport/sallyport/e2e/lab"
)

// gatewayPods returns the UID of each gateway pod, in the order of their names.
func (w *world) gatewayPods() []string {
	w.t.Helper()
	return strings.Fields(w.kubectl("-n", namespace, "get", "pods", "-l", "app.kubernetes.io/component=gateway", "-o", "jsonpath={.items[*].metadata.uid}"))
}

// unready returns nil if a gateway is not ready, for a reason that has the words.
func (w *world) unready(words string) error {
	var answers []string
	for _, j := range w.everyNode() {
		_, body, err := w.Lab.Get(w.ctx, lab.Gateway, j, "/readyz")
		if strings.Contains(string(body), words) {
			return nil
		}
		answers = append(answers, fmt.Sprint(string(body), err))
	}
	return fmt.Errorf("no gateway says %q: %q", words, answers)
}

func TestABadRolloutStopsAndTheCorrectedOneFinishes(t *testing.T) {
	// A rollout goes on within a probe's period and minReadySeconds of a gateway's start.
	const wouldHaveGoneOn = 15 * time.Second
	w := start(t, cluster.Options{})
	spare := theVIP.Next()
	w.install(slow, fmt.Sprintf("gateway.vips={%s,%s}", theVIP, spare))
	w.route()
	w.healthy()
	l := w.load()
	before := w.gatewayPods()

	for _, typo := range []struct{ name, vips, says string }{
		{"in every interface", fmt.Sprintf("%s@eth9,%s@eth9", theVIP, spare), "can hold no VIP"},
		{"in one interface", fmt.Sprintf("%s@eth9,%s", theVIP, spare), "differs from that of gateway"},
		{"in one address", fmt.Sprintf("%s,%s", spare.Next(), spare), "--vip lacks " + theVIP.String()},
	} {
		w.step("a typo "+typo.name, func() {
			_, err := w.API.Helm(w.ctx, "upgrade", "sallyport", "../../charts/sallyport", "--namespace", namespace, "--reset-then-reuse-values", "--set", "gateway.vips={"+typo.vips+"}")
			w.must(err)
			w.await(func() error { return w.unready(typo.says) })
			for since := time.Now(); time.Since(since) < wouldHaveGoneOn; {
				l.goesOn(w.everyNode()...)
				if now := w.gatewayPods(); len(now) != len(before) || !slices.Equal(now[:2], before[:2]) {
					w.t.Fatalf("the rollout has gone on: the gateway pods were %q, and are %q", before, now)
				}
			}
			w.must(w.unready(typo.says))
			w.kubectl("-n", namespace, "wait", "pdb/sallyport-gateway", "--for=jsonpath={.status.disruptionsAllowed}=0", "--timeout=1h")
		})
	}

	w.step("the corrected rollout", func() {
		w.helm("upgrade", slow, fmt.Sprintf("gateway.vips={%s@eth0,%s}", theVIP, spare))
		w.kubectl("-n", namespace, "rollout", "status", "statefulset/sallyport-gateway", "--timeout=1h")
		w.healthy()
		if now := w.gatewayPods(); slices.ContainsFunc(now, func(uid string) bool { return slices.Contains(before, uid) }) {
			w.t.Errorf("not every gateway pod was replaced: they were %q, and are %q", before, now)
		}
		l.goesOn(w.everyNode()...)
		l.kept(w.everyNode()...)
		w.noLeak()
	})
}
