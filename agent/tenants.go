package agent

import (
	"time"

	"github.com/sallyport/sallyport/cluster"
)

// tenants returns the node's pods, each with only the addresses that are still its own according to the node's network.
func (a *Agent) tenants(pods []cluster.Pod) []cluster.Pod {
	network := a.wiring.Follow(cluster.AddrsOf(pods), cluster.SubnetsOf(pods)...)
	if a.plane.AddHomes(network) {
		a.loop.Kick()
	}
	network.Closed = a.gate.Closed()
	s := a.tenancy.Settle(pods, network, a.view.Live(), time.Now())
	for _, t := range s.Left {
		a.log.Info("the pod's interface or route is gone: treating its address as unknown until the API server reports its owner", "address", t.Addr, "pod", t.Pod)
	}
	for _, t := range s.Back {
		a.log.Info("the pod has its address again", "address", t.Addr, "pod", t.Pod)
	}
	if s.Again > 0 {
		time.AfterFunc(s.Again, a.loop.Kick)
	}
	return s.Pods
}
