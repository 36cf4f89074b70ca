package gateway

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/google/nftables"
	"golang.org/x/sync/errgroup"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/reconcile"
	"github.com/sallyport/sallyport/steer"
	"github.com/sallyport/sallyport/steer/ask"
	"github.com/sallyport/sallyport/vip"
)

// blockAgents knows whether the agents know the blocks that their pods use. An agent that does not takes each address for
// a VIP, and its tunnel packets are dropped.
type blockAgents struct {
	mu      sync.Mutex
	answers map[blockUser]blockAnswer
}

// blockUser is a node with a pod that uses a VIP's block.
type blockUser struct {
	node string
	vip  netip.Addr
}

type blockAnswer struct {
	lacks bool
	at    time.Time
}

// eachBlockUser visits the blocks of each selected pod's routes.
func eachBlockUser(plan cluster.Plan, visit func(u blockUser, route string)) {
	for i := range plan.Pods {
		pod := &plan.Pods[i]
		for _, r := range pod.Routes {
			for vip := range plan.Routes[r].Sources {
				if vip.Is6() == pod.Addr.Is6() {
					visit(blockUser{pod.Node, vip}, plan.Routes[r].Name)
				}
			}
		}
	}
}

// watchBlockAgents asks the users of the held VIPs' blocks, until the context ends.
func (r *Replica) watchBlockAgents(ctx context.Context) {
	b := &r.blockAgents
	reconcile.Every(ctx, askEvery, func(ctx context.Context) {
		plan, snap := r.planAndView()
		var asking errgroup.Group
		asking.SetLimit(askAtOnce)
		sufficient := map[netip.Addr][]uint16{}
		for _, u := range b.due(plan, r.agentProbe.held()) {
			if sufficient[u.vip] == nil {
				sufficient[u.vip] = plan.SufficientBlocks(u.vip, vip.BlockHostBits)
			}
			ids := sufficient[u.vip]
			asking.Go(func() error {
				lacks, err := r.lacksBlock(ctx, snap, u, ids)
				b.mu.Lock()
				defer b.mu.Unlock()
				b.answers[u] = blockAnswer{lacks, time.Now()}
				return err
			})
		}
		if err := asking.Wait(); err != nil {
			r.log.Debug("cannot probe a node for an agent", "error", err)
		}
	})
}

// due forgets the nodes that no longer use a held VIP's block, and returns those to ask.
func (b *blockAgents) due(plan cluster.Plan, held map[netip.Addr]bool) (users []blockUser) {
	b.mu.Lock()
	defer b.mu.Unlock()
	before := b.answers
	b.answers = map[blockUser]blockAnswer{}
	eachBlockUser(plan, func(u blockUser, _ string) {
		if held[u.vip] {
			b.answers[u] = before[u]
		}
	})
	for u, a := range b.answers {
		if a.lacks || time.Since(a.at) > askPoolsEvery {
			users = append(users, u)
		}
	}
	return users
}

// lacksBlock checks the local node directly, because it would take its own tunnel packet for a forged one.
func (r *Replica) lacksBlock(ctx context.Context, snap cluster.Snapshot, u blockUser, ids []uint16) (bool, error) {
	v6 := u.vip.Is6()
	if err := ctx.Err(); err != nil {
		return false, err
	}
	if u.node != r.cfg.NodeName {
		from := snap.End(r.cfg.NodeName, r.cfg.NodeIP, v6)
		to := snap.End(u.node, netip.Addr{}, v6)
		if !from.IsValid() || !to.IsValid() {
			return false, nil
		}
		return ask.LacksBlock(ctx, r.cfg.SNAT.Tunnel, ids, from, to)
	}
	family := nftables.TableFamilyIPv4
	if v6 {
		family = nftables.TableFamilyIPv6
	}
	chains, err := (&nftables.Conn{}).ListChainsOfTableFamily(family)
	chains = slices.DeleteFunc(chains, func(c *nftables.Chain) bool { return c.Table.Name != steer.TableName })
	return len(chains) > 0 && !slices.ContainsFunc(chains, func(c *nftables.Chain) bool {
		return slices.ContainsFunc(ids, func(id uint16) bool { return c.Name == steer.BlockProbe(id) })
	}), err
}

// problems names the nodes that lack a block. A status has one problem for each VIP, and the conditions need one for each route.
func (b *blockAgents) problems(plan cluster.Plan, byRoute bool) (found []cluster.Problem) {
	b.mu.Lock()
	lacking := maps.Clone(b.answers)
	b.mu.Unlock()
	if maps.DeleteFunc(lacking, func(_ blockUser, a blockAnswer) bool { return !a.lacks }); len(lacking) == 0 {
		return nil
	}
	type subject struct {
		object cluster.Object
		vip    netip.Addr
	}
	nodes := map[subject][]string{}
	eachBlockUser(plan, func(u blockUser, route string) {
		if !lacking[u].lacks {
			return
		}
		s := subject{vipObject(u.vip), u.vip}
		if byRoute {
			s.object = cluster.KindRoute.Named(route)
		}
		nodes[s] = append(nodes[s], u.node)
	})
	for s, names := range nodes {
		slices.Sort(names)
		found = append(found, plan.AgentsWithoutBlock(s.object, s.vip, slices.Compact(names)))
	}
	return cluster.SortProblems(found)
}
