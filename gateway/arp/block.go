package arp

import (
	"net/netip"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/task"
	"github.com/sallyport/sallyport/internal/boottime"
	"github.com/sallyport/sallyport/internal/priority"
	"github.com/sallyport/sallyport/vip/announce"
)

func (a *Announcer) addBlocks() {
	a.blocks = map[netip.Addr]*announce.Block{}
	for _, v := range a.env.VIPs {
		if v.Block.IsValid() {
			a.blocks[v.Addr] = a.announcer.AddBlock(v)
			a.listeners = append(a.listeners, task.Task{Name: "block", Priority: priority.Ordinary, Run: a.blocks[v.Addr].Run})
		}
	}
}

// Block returns nil unless the VIP moves by ARP or NDP, and has a block.
func (a *Announcer) Block(vip netip.Addr) *announce.Block { return a.blocks[vip] }

// Learn takes note of the VIPs that routes use, and of the addresses that they name in blocks.
func (a *Announcer) Learn(plan cluster.Plan) {
	for vip, b := range a.blocks {
		b.Name(plan.InBlock(vip))
	}
	a.spares.learn(plan.VIPs)
}

// Count takes note of the source addresses that have connections.
func (a *Announcer) Count(sources []netip.Addr) {
	for _, b := range a.blocks {
		b.Count(sources)
	}
}

// BlockProblems returns the problems of on-link blocks.
func (a *Announcer) BlockProblems() (problems []cluster.Problem) {
	for _, b := range a.blocks {
		problems = append(problems, b.Problems()...)
	}
	return cluster.SortProblems(problems)
}

// Announcing reports whether neighbours may not have heard yet that this gateway has the VIP's block.
func (a *Announcer) Announcing(vip netip.Addr) bool {
	since, held := a.env.Election.HeldSince(vip)
	return held && boottime.Now()-since < a.blocks[vip].RoundTakes()
}
