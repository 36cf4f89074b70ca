package agent

import (
	"context"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/sallyport/sallyport/cluster"
)

const (
	// confirmTimeout is how long a new pod may be missing from the view.
	confirmTimeout = time.Minute
	// reportEvery is how often a new pod is reported to the holders, so that the next holder hears of it after a failover.
	reportEvery = time.Second
)

// welcome steers a pod that the CNI plugin has announced, and reports it to the holders of its VIPs until the API shows
// its addresses. It calls ready once the holders have had their first report.
func (a *Agent) welcome(ctx context.Context, pod cluster.Arrival, ready func()) {
	a.tenancy.Assigned(pod, time.Now())
	confirm, cancel := context.WithTimeout(ctx, confirmTimeout)
	defer cancel()
	if a.arrivals.Renew(confirm, pod) != nil {
		return
	}
	for ctx.Err() == nil && a.arrivals.Believed(pod) {
		round, cancel := context.WithTimeout(ctx, reportEvery)
		var reports sync.WaitGroup
		for _, vip := range a.vipsOf(pod) {
			reports.Go(func() {
				holder := a.names.client(vip)
				defer holder.Close()
				if err := holder.Report(round, pod); err != nil {
					a.log.Debug("the holder has not confirmed a new pod", "vip", vip, "addresses", pod.Addrs, "error", err)
				}
			})
		}
		reports.Wait()
		ready()
		<-round.Done()
		cancel()
	}
}

// vipsOf returns the VIPs that a new pod may use.
func (a *Agent) vipsOf(pod cluster.Arrival) (vips []netip.Addr) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, p := range a.plan.Pods {
		if slices.Contains(pod.Addrs, p.Addr) {
			for _, r := range p.Routes {
				vips = append(vips, a.plan.Routes[r].VIPs...)
			}
		}
	}
	return cluster.SortedAddrs(vips)
}
