package agent

import (
	"context"
	"net/netip"
	"slices"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/steer"
	"github.com/sallyport/sallyport/host/apply"
	"github.com/sallyport/sallyport/host/status"
	"github.com/sallyport/sallyport/host/task"
	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/internal/netfilter/nft"
	"github.com/sallyport/sallyport/internal/netfilter/nft/wire"
	"github.com/sallyport/sallyport/internal/reconcile"
)

// This file makes a selected pod's address count only from that pod's interface. steer.CheckSources has the rules that tell the
// node's interfaces apart, and package podports those for the ports of one bridge.

// bindSources finds the interface of each selected pod.
func (a *Agent) bindSources(run *applyRun) error {
	addrs := run.rulesPlan.PodAddrs()
	wiring, err := a.podLinks.Wiring(addrs)
	if err != nil {
		return err
	}
	run.podPorts = a.podPorts.Update(run.rulesPlan.Pods, wiring)
	run.wiring = steer.Wiring{PodInterfaces: wiring.PodInterfaces}
	for _, addr := range addrs {
		if _, linked := wiring.LinkOf[addr]; linked || run.podPorts[addr] != 0 {
			run.wiring.Attached = append(run.wiring.Attached, addr)
		}
	}
	return nil
}

// checkSources adds the rules for the interfaces that bindSources has found to each family that has a table.
func (a *Agent) checkSources(run *applyRun, families ...*apply.Wanted) {
	for _, w := range families {
		if w != nil {
			plan := cluster.Plan{VIPs: run.rulesPlan.VIPs, Blocks: run.rulesPlan.Blocks}.Of(w.Table.Family)
			plan.VIPs = cluster.SortedAddrs(slices.Concat(plan.VIPs, a.vipsOfDeletedRoutes(w.Table.Family)))
			steer.CheckSources(&w.Table, run.tunnel, a.cfg.Names.Port, plan, run.wiring)
		}
	}
}

// vipsOfDeletedRoutes returns the VIPs that the kernel's rules guard, while a deleted route may yet come back. Only the kernel
// still knows that route's VIP, also after a restart.
func (a *Agent) vipsOfDeletedRoutes(family inet.Family) (vips []netip.Addr) {
	if len(a.deletedRoutes.Routes) == 0 {
		return nil
	}
	table := wire.Table{Family: wire.IP(family), Name: steer.TableName}
	_ = a.tables.Elements(table, steer.VIPSet, func(e wire.Element) { // none after a boot
		if vip, ok := netip.AddrFromSlice([]byte(e.Key)); ok {
			vips = append(vips, vip)
		}
	})
	return vips
}

// trustedLinks returns the interface of each pod address, for the fast path. That runs before the bridge's table, and must not
// follow a neighbour who sends with the pod's MAC address.
func (a *Agent) trustedLinks(run *applyRun) map[netip.Addr]cluster.PodLink {
	links := a.addrOwners.PodLinks()
	for addr, port := range run.podPorts {
		links[addr] = cluster.PodLink{Interface: port}
	}
	return links
}

// followMovedAddrs applies the view again when a selected pod's address has moved to another port of its bridge.
func (a *Agent) followMovedAddrs(ctx context.Context) {
	reconcile.Every(ctx, 2*time.Second, func(context.Context) {
		if a.podPorts.FollowMoves() {
			a.loop.Kick()
		}
	})
}

// sourcesPart repairs the bridges' table, counts its drops, and reports what this node cannot enforce.
func (a *Agent) sourcesPart() part {
	return part{
		Tasks: []task.Task{
			{Name: "table watch", Run: func(ctx context.Context) error { return a.tables.Watch(ctx, a.log, a.loop.Repair) }},
			{Name: "moved addresses", Run: task.Infallible(a.followMovedAddrs)},
		},
		Describe: func(s *status.Status, _ cluster.Plan) {
			if counts, has := s.Dropped[steer.ForgedSource]; has {
				onBridges := a.podPorts.Dropped()
				counts.Packets += onBridges.Packets
				counts.Bytes += onBridges.Bytes
				s.Dropped[steer.ForgedSource] = counts
			}
			s.Notes = append(s.Notes, a.podPorts.Notes(a.cfg.NodeName)...)
			if nft.LacksReversePath() {
				s.Notes = append(s.Notes, cluster.SourcesUnchecked.On(cluster.KindNode.Named(a.cfg.NodeName),
					"pods can send with the address of a node, a VIP or a selected pod, unless the CNI checks sources: "+
						"the kernel lacks CONFIG_NFT_FIB_IPV4: drop NET_RAW and NET_ADMIN from this node's pods"))
			}
		},
	}
}
