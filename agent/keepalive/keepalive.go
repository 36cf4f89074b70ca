// Package keepalive keeps a node's idle TCP connections alive. After a failover, the new holder may lack a connection that was
// not replicated. So the agent "prompts" each connection: it makes the pod send an ACK, from which the holder learns the
// connection. The package also keeps conntrack from expiring idle connections early (TimeoutRefresher).
//
// An agent sends up to 10,000 prompts a second, to the most recently active connections first. It stays below half of
// the node's tcp_challenge_ack_limit, which is 1,000 by default before Linux 6.0.
//
// A new holder tells the nodes of a failover by an ICMP message, a "notice". An agent that has just started may have missed one,
// so it also prompts in two cases:
//   - Conntrack has an entry for a notice that came while no agent ran.
//   - No agent ran for about 30 seconds or more (nf_conntrack_icmp_timeout), so such an entry may have expired.
package keepalive

import (
	"cmp"
	"context"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/datapath/conntrack/prompt"
	"github.com/sallyport/sallyport/datapath/steer/nodeprobe"
	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/internal/reconcile"
)

// promptPause is the minimum time between two rounds of prompts, however many failover notices arrive.
const promptPause = 2 * time.Second

// Prompter makes the pods of one node send an ACK on their TCP connections after a failover.
type Prompter struct {
	// AppliedPlan returns the plan that the agent last applied to the kernel, and each VIP's fwmark and addresses.
	AppliedPlan func() (cluster.Plan, []tunnel.PolicyRoute)
	// OnFailover is told of each VIP whose holder has failed. It must not block.
	OnFailover func(vip netip.Addr)
	// OnTicket gets the tickets with which holders authenticate this node. They arrive on the same ICMP socket as the failover
	// notices. It must not block.
	OnTicket func(vip netip.Addr, ticket []byte)
	// Applied is closed once the agent has first applied its rules.
	Applied          <-chan struct{}
	TimeoutRefresher *TimeoutRefresher
	StateDir         string
	Log              *slog.Logger

	staleVIPAddrs sync.Map // the addresses that a dead gateway had left on this host; see FoundStaleVIP
}

// Run listens for the holders' failover notices until ctx ends. After each, it prompts the connections that the new holder may
// lack. The code calls those "young", because a connection that began just before the failure may not have been replicated.
func (p *Prompter) Run(ctx context.Context) error {
	var failedOver sync.Map // the fwmarks of the VIPs that have failed over since the last round
	rounds := reconcile.New("young connections", p.Log, func(ctx context.Context) error {
		marks := map[uint32]bool{}
		for mark := range failedOver.Range {
			failedOver.Delete(mark)
			marks[mark.(uint32)] = true
		}
		if len(marks) == 0 {
			return nil
		}
		defer reconcile.Pause(ctx, promptPause)
		return p.promptYoung(ctx, marks)
	})
	rounds.Failure = "cannot recover young connections after a failover"
	// A notice identifies its VIP by its source, the VIP's "inside" address, to which nodes send the tunnel packets. The zero
	// Addr stands for all VIPs.
	onNotice := func(inside netip.Addr) {
		_, policyRoutes := p.AppliedPlan()
		for _, policyRoute := range policyRoutes {
			if policyRoute.Inside == inside || !inside.IsValid() {
				failedOver.Store(policyRoute.Mark, true)
				rounds.Kick()
				p.OnFailover(policyRoute.VIP)
			}
		}
	}
	onTicket := func(inside netip.Addr, ticket []byte) {
		_, policyRoutes := p.AppliedPlan()
		hasInside := func(policyRoute tunnel.PolicyRoute) bool { return policyRoute.Inside == inside }
		if i := slices.IndexFunc(policyRoutes, hasInside); i >= 0 {
			p.OnTicket(policyRoutes[i].VIP, ticket)
		}
	}
	var listeners sync.WaitGroup
	defer listeners.Wait()
	for _, family := range inet.Families {
		listen := func(ctx context.Context) error { return nodeprobe.Notices(ctx, family, onNotice, onTicket) }
		listener := reconcile.New("failover notices", p.Log, listen)
		listener.Failure = rounds.Failure
		listeners.Go(func() { _ = listener.RunNow(ctx) })
	}
	// Catch up on the notices that came before this agent's start.
	listeners.Go(func() {
		select {
		case <-ctx.Done():
			return
		case <-p.Applied:
		}
		missed, err := p.missedNotices()
		if err != nil {
			p.Log.Warn(rounds.Failure, "error", err)
		}
		// If a gateway on this host has died, its VIP may still be on an interface here. Wait until the agent has removed it, or
		// the pods' ACKs would be delivered locally.
		if !reconcile.Pause(ctx, staleVIPRemovedWithin) {
			return
		}
		// While that VIP was here, its notices were lost: the kernel drops a packet whose source is one of its own addresses.
		for inside := range p.staleVIPAddrs.Range {
			missed = append(missed, inside.(netip.Addr))
		}
		for _, inside := range missed {
			onNotice(inside)
		}
		// markAlive touches a file. From its age, the next agent learns for how long no agent has run.
		reconcile.Every(ctx, aliveEvery, func(context.Context) { p.markAlive() })
		p.markAlive()
	})
	return rounds.Run(ctx)
}

// promptYoung prompts the connections that a new holder may lack. marks has the fwmarks of the VIPs that have failed over.
//
// Any connection may be young: the kernel does not record its age, and the outage may have had any length. So all are prompted,
// with two exceptions (see Entry.Promptable):
//   - connections that are not open;
//   - connections that were already prompted twice since the partner's last packet. Conntrack would take a third equal ACK for
//     a retransmission, and shorten its timeout.
func (p *Prompter) promptYoung(ctx context.Context, marks map[uint32]bool) error {
	plan, _ := p.AppliedPlan()
	pods := plan.PodAddrs()
	if len(pods) == 0 {
		return nil
	}
	young, err := conntrack.Filter{Sources: pods}.Dump(func(e *conntrack.Entry) bool {
		return e.Promptable() && e.Zone == 0 && marks[e.Mark&p.TimeoutRefresher.mask]
	})
	if err != nil {
		return err
	}
	return p.Prompt(ctx, young)
}

// Prompt prompts promptable connections, the most recently active first.
func (p *Prompter) Prompt(ctx context.Context, young []conntrack.Entry) error {
	if len(young) == 0 {
		return nil
	}
	slices.SortFunc(young, func(x, y conntrack.Entry) int { return cmp.Compare(y.Timeout, x.Timeout) })
	if err := conntrack.CountPrompts(young); err != nil { // stores the number of prompts in each entry, for Promptable
		return err
	}
	for i := range young {
		p.TimeoutRefresher.Add(young[i].Original) // keeps the entry from expiring while it is established
	}
	sent, err := prompt.Send(ctx, young)
	p.Log.Debug("prompted young connections after a failover", "connections", len(young), "prompted", sent)
	return err
}
