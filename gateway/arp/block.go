package arp

import (
	"net/netip"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/task"
	"github.com/sallyport/sallyport/internal/boottime"
	"github.com/sallyport/sallyport/internal/priority"
	"github.com/sallyport/sallyport/vip/announce"
)

// A block is a CIDR of further egress IPs that moves with a VIP. It is "on-link" if it lies in the router's own subnet. The
// holder then answers ARP or NDP for the block's addresses that are in use, and announces them when it takes the VIP.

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
		b.SetRouteAddrs(plan.InBlock(vip)) // the block's addresses that routes SNAT to
	}
	a.dad.setRouteVIPs(plan.VIPs) // dad: duplicate address detection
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

// Announcing reports whether this gateway may still be announcing the VIP's block. That is so for one RoundDuration after it has
// taken the VIP: the time that one announcement of each address takes.
func (a *Announcer) Announcing(vip netip.Addr) bool {
	since, held := a.env.Election.HeldSince(vip)
	return held && boottime.Now()-since < a.blocks[vip].RoundDuration()
}
