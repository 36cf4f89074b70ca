package arp

import (
	"net/netip"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/task"
	"github.com/sallyport/sallyport/internal/boottime"
	"github.com/sallyport/sallyport/internal/priority"
	"github.com/sallyport/sallyport/vip/announce"
)

// A block is a CIDR of further egress IPs that moves with a VIP. If it is on-link, that is in the router's own subnet, the
// holder also answers ARP or NDP for those of its addresses that are in use, and announces them when it gets the VIP.

// addBlocks creates an announcer for the block of egress IPs of each VIP that has one.
func (a *Announcer) addBlocks() {
	a.blocks = map[netip.Addr]*announce.Block{}
	for _, v := range a.env.VIPs {
		if v.Block.IsValid() {
			a.blocks[v.Addr] = a.announcer.AddBlock(v)
			a.listeners = append(a.listeners, task.Task{Name: "block", Priority: priority.Ordinary, Run: a.blocks[v.Addr].Run})
		}
	}
}

// Block returns the announcer of the VIP's block. It returns nil unless the VIP moves by ARP or NDP, and has a block.
func (a *Announcer) Block(vip netip.Addr) *announce.Block { return a.blocks[vip] }

// Learn records which VIPs the plan's routes use, and which addresses of each block.
func (a *Announcer) Learn(plan cluster.Plan) {
	for vip, b := range a.blocks {
		b.SetRouteAddrs(plan.InBlock(vip))
	}
	a.dad.setRouteVIPs(plan.VIPs) // duplicate address detection
}

// SetConnectedSources tells each block's announcer which source addresses have connections.
func (a *Announcer) SetConnectedSources(sources []netip.Addr) {
	for _, b := range a.blocks {
		b.RecordConnected(sources)
	}
}

// BlockProblems returns the problems of on-link blocks.
func (a *Announcer) BlockProblems() (problems []cluster.Problem) {
	for _, b := range a.blocks {
		problems = append(problems, b.Problems()...)
	}
	return cluster.SortProblems(problems)
}

// Announcing reports whether this gateway has taken the VIP so recently that it may not have announced the whole block yet.
func (a *Announcer) Announcing(vip netip.Addr) bool {
	since, held := a.env.Election.HeldSince(vip)
	return held && boottime.Now()-since < a.blocks[vip].RoundDuration()
}
