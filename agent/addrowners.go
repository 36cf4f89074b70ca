package agent

import (
	"net/netip"
	"slices"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/internal/inet"
)

// podsWithOwnedAddrs keeps a new pod from inheriting the EgressRoutes of a deleted pod whose address it has got. The API server
// can still list the deleted pod, so the node's interfaces and kernel routes decide who owns an address. The first result is the
// node's pods, each with only the addresses that it still owns. The second is the "outliers": the pod addresses and subnets that
// lie outside the node's pod CIDRs.
func (a *Agent) podsWithOwnedAddrs(
	snap cluster.Snapshot, pods []cluster.Pod, bystanders []cluster.Arrival,
) ([]cluster.Pod, cluster.OutlierAddrs) {
	// network says which interface or kernel route leads to each pod address.
	network := a.podLinks.Follow(append(cluster.AddrsOf(pods), a.outliers.Addrs()...), cluster.SubnetsOf(pods)...)
	// Add the interfaces that only the BPF programs know, as with Cilium. AddPodLinks returns true if one of them has been
	// deleted. It still adds that interface to network in this run, because addrOwners must see an interface once to notice
	// its loss. So run the agent's reconcile loop again (Kick). The next run lacks the interface, and addrOwners notices that.
	if a.dataPlane.AddPodLinks(network) {
		a.loop.Kick()
	}
	network.NoPodSinceBoot = a.gate.Closed() // the gate is the CNI plugin that makes selected pods wait
	network.Bystanders = bystanders
	update := a.addrOwners.Update(pods, network, a.view.Live(), time.Now())
	for _, ownership := range update.Lost {
		a.log.Info("the pod's interface or route is gone: treating its address as unknown until the API server reports its owner",
			"address", ownership.Addr, "pod", ownership.Pod)
	}
	for _, ownership := range update.Regained {
		a.log.Info("the pod has its address again", "address", ownership.Addr, "pod", ownership.Pod)
	}
	if update.RecheckIn > 0 {
		time.AfterFunc(update.RecheckIn, a.loop.Kick)
	}
	return update.Pods, a.outliers.Update(update.Pods, a.podCIDRs(snap), network, a.podBridges, time.Now())
}

// podCIDRs returns the node's pod CIDRs of both address families. It calls NewUnknownPodRanges only for that function's choice of
// CIDRs: those of --pod-cidr, or else the Node object's podCIDRs. The choice does not depend on the pods, so it passes none.
func (a *Agent) podCIDRs(snap cluster.Snapshot) (cidrs []netip.Prefix) {
	for _, family := range inet.Families {
		cidrs = append(cidrs, cluster.NewUnknownPodRanges(snap, a.cfg.NodeName, family, nil, a.cfg.PodRanges).Ranges...)
	}
	return cidrs
}

// podBridges returns the subnets of the bridges that can have pods, except those that contain the node's own address.
func (a *Agent) podBridges() []netip.Prefix {
	subnets, err := containerNetworks()
	if err != nil {
		a.log.Warn("cannot find the subnet of a pod outside the pod CIDRs", "error", err)
	}
	return slices.DeleteFunc(subnets, func(p netip.Prefix) bool { return p.Contains(a.tunnelEndpoint(inet.FamilyOf(p.Addr()))) })
}
