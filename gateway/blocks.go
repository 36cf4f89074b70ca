package gateway

import (
	"errors"
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/flows/conntrack"
	"github.com/sallyport/sallyport/vip"
	"github.com/sallyport/sallyport/vip/layer2"
)

func (c *Config) blocks() cluster.Blocks { return vip.Blocks(c.VIPs) }

// checkBlocks rejects a block whose rules would cut this host off.
func (c *Config) checkBlocks(host *layer2.Host) error {
	if len(c.blocks()) == 0 {
		return nil
	}
	seen, errSeen := host.Interfaces()
	routers, errRouters := host.Routers()
	errs := []error{errSeen, errRouters}
	for _, v := range c.VIPs {
		errs = append(errs, v.CheckBlock(seen, append(routers, c.NodeIP)))
	}
	return errors.Join(errs...)
}

// othersBlocks returns the blocks of the other live gateways, by name. A gateway of 0.3.0 or earlier advertises none.
func (r *Replica) othersBlocks() map[string]cluster.Blocks {
	all := map[string]cluster.Blocks{}
	for _, m := range r.gossip.Members() {
		if m.Alive && m.RTT > 0 {
			all[m.Name] = cluster.AdvertisedBlocks([]byte(m.Advert))
		}
	}
	return all
}

// blockDisagreements reports the gateways that have other blocks than this one.
func (r *Replica) blockDisagreements(plan cluster.Plan) (problems []cluster.Problem) {
	plan.Blocks = r.cfg.blocks() // also before the first view
	for name, theirs := range r.othersBlocks() {
		for _, v := range r.cfg.VIPs {
			if theirs[v.Addr] != v.Block {
				problems = append(problems, plan.CompareBlocks(v.Addr, r.cfg.Gossip.Name, name, r.owner.State(v.Addr).Holder, theirs[v.Addr]))
			}
		}
	}
	return cluster.SortProblems(problems)
}

// imputeBlocks makes the gateways that lack a used part of a block the last choice for its VIP. Those of earlier releases
// cannot know that themselves.
func (r *Replica) imputeBlocks() {
	plan := r.currentPlan()
	for addr, block := range plan.Blocks {
		r.owner.Impute(addr, r.lacking(plan, addr, block))
	}
}

func (r *Replica) lacking(plan cluster.Plan, addr netip.Addr, block netip.Prefix) map[string]cluster.Faults {
	faults := map[string]cluster.Faults{}
	for name, theirs := range r.othersBlocks() {
		if plan.UsesOutside(block, theirs[addr]) {
			faults[name] = cluster.Block
		}
	}
	return faults
}

// hasFormerSource reports whether an unanswered UDP flow has an address that its route has lost. Such a flow may never end
// by itself. An agent ends it only if the route's VIP changes too.
func hasFormerSource(e *conntrack.Entry, r cluster.PlannedRoute) bool {
	return r.Name != "" && cluster.Protocol(e.Original.Protocol) == cluster.UDP && e.Status&conntrack.SeenReply == 0 && !slices.Contains(r.EgressIPs(), e.VIP())
}
