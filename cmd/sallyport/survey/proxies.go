package survey

import (
	"context"

	"github.com/sallyport/sallyport/cluster"
)

// proxyProblems returns the problems that the ready proxy pods report. An unready proxy is not reported, because the status of
// its Deployment already shows it.
func (c Config) proxyProblems(ctx context.Context, api Installation, namespace string, forwarder Forwarder) (problems []cluster.Problem) {
	// The error is ignored, because the caller has just listed the gateways' pods with the same kind of request.
	pods, _ := api.Pods(ctx, namespace, c.Selector+","+componentLabel+"=proxy")
	var proxies []Member
	for i := range pods {
		if m := memberOfPod(&pods[i]); m.Program == "proxy" && m.Ready {
			proxies = append(proxies, m)
		}
	}
	c.askAll(ctx, proxies, forwarder)
	for _, m := range proxies {
		if m.Status != nil {
			problems = append(problems, m.Status.Problems...)
		}
	}
	return problems
}
