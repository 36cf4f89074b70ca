package main

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/host/status"
)

// livenessTimeout is that of the chart's liveness probe.
const livenessTimeout = 5 * time.Second

// answerWaits are the longest times until all gateways had answered a request. A wait ends after patience.
type answerWaits struct{ status, healthz time.Duration }

func waitText(d time.Duration) string {
	switch {
	case d == 0:
		return "-"
	case d >= patience:
		return fmt.Sprintf("over %.0f s", patience.Seconds())
	}
	return fmt.Sprintf("%.1f s", d.Seconds())
}

// watchAnswers asks the gateways for /status and /healthz once a second. stop waits for the last answers. A gateway
// that does not answer is a result, and only a status that misjudges the overload is an error.
func (w *world) watchAnswers() (stop func() (answerWaits, error)) {
	ctx, cancel := context.WithCancel(context.Background())
	var (
		asking    sync.WaitGroup
		waits     answerWaits
		misjudged error
	)
	asking.Go(func() {
		for more := true; more; more = misjudged == nil && wait(ctx, time.Second) == nil {
			statuses := make([]status.Status, len(w.Options.GatewayNodes))
			waits.status = max(waits.status, askAll(w.Options.GatewayNodes, func(i, j int) (err error) {
				statuses[i], err = w.status(lab.Gateway, j)
				return err
			}))
			misjudged = misjudgesOverload(statuses)
		}
	})
	asking.Go(func() {
		for more := true; more; more = wait(ctx, time.Second) == nil {
			waits.healthz = max(waits.healthz, askAll(w.Options.GatewayNodes, func(_, j int) error { return w.live(j) }))
		}
	})
	return func() (answerWaits, error) {
		cancel()
		asking.Wait()
		return waits, misjudged
	}
}

// askAll asks all nodes at once, each until it answers or patience has passed, and returns how long that took.
func askAll(nodes []int, ask func(i, node int) error) time.Duration {
	began := time.Now()
	var asking sync.WaitGroup
	for i, j := range nodes {
		asking.Go(func() { _ = lab.Await(patience, func() error { return ask(i, j) }) }) // the time shows a failure
	}
	asking.Wait()
	return time.Since(began)
}

// live probes a gateway as the kubelet does.
func (w *world) live(j int) error {
	ctx, cancel := context.WithTimeout(context.Background(), livenessTimeout)
	defer cancel()
	code, body, err := w.Get(ctx, lab.Gateway, j, "/healthz")
	if err == nil && code != http.StatusOK {
		err = fmt.Errorf("gateway on n%d: %s", j, body)
	}
	return err
}

// misjudgesOverload returns an error if all gateways have barred themselves, or if one takes another for a foreign
// program. The status of a gateway that has not answered is empty.
func misjudgesOverload(statuses []status.Status) error {
	var barred []string
	for i, status := range statuses {
		if slices.ContainsFunc(slices.Concat(status.Problems, status.Notes), func(p cluster.Problem) bool { return p.Reason == cluster.OtherProtocol }) {
			return fmt.Errorf("gateway %d reports %s", i+1, cluster.OtherProtocol)
		}
		if len(status.VIPs) > 0 && status.VIPs[0].WhyIneligible != "" {
			barred = append(barred, status.VIPs[0].WhyIneligible)
		}
	}
	if len(barred) == len(statuses) {
		return fmt.Errorf("all gateways have barred themselves: %q", barred)
	}
	return nil
}
