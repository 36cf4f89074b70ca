package holder

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/election"
	"github.com/sallyport/sallyport/internal/reconcile"
	"github.com/sallyport/sallyport/vip"
)

// The option node= of a --vip flag limits a VIP to the gateways on certain nodes, chosen by name or by label. The gateways on all
// other nodes are "excluded": they vote, but are not candidates for the VIP and do not receive its conntrack entries. Each
// gateway excludes only itself, so gateways that see different Node labels cannot cause two holders.
//
// Removing a label from a Node must not stop any traffic. The gateway that last held a VIP is therefore not excluded until
// another one holds it, even if its lease lapses meanwhile.

// exclusions tracks which VIPs this gateway may not hold, because its node does not match their node=.
type exclusions struct {
	restricted []vip.VIP  // the VIPs that have node=
	updating   sync.Mutex // serializes update, the only writer of the fields below

	mu       sync.Mutex
	node     cluster.Node        // this gateway's, as last seen; before that, it has only its name
	nodeSeen bool                // the cluster state has included this gateway's Node
	heldLast map[netip.Addr]bool // the VIPs whose last known holder is this gateway
}

func newExclusions(vips []vip.VIP, node string) *exclusions {
	restricted := slices.DeleteFunc(slices.Clone(vips), func(v vip.VIP) bool { return v.Nodes == nil })
	return &exclusions{restricted: restricted, node: cluster.Node{Name: node}}
}

// excludes reports whether this gateway may not hold the VIP.
func (x *exclusions) excludes(v vip.VIP) bool {
	if v.Nodes == nil {
		return false
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	return !v.Nodes.Match(x.node) && !x.heldLast[v.Addr]
}

// ownNode returns this gateway's node, and whether the cluster state has ever included it.
func (x *exclusions) ownNode() (node cluster.Node, nodeSeen bool) {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.node, x.nodeSeen
}

// update records this gateway's Node and who holds each VIP, and returns the VIPs whose exclusion has changed. If nodes lacks
// that Node, the labels seen last still apply. self is this gateway's name, and holder returns the name of a VIP's holder, or "".
func (x *exclusions) update(nodes []cluster.Node, self string, holder func(netip.Addr) string) (changed []vip.VIP) {
	x.updating.Lock()
	defer x.updating.Unlock()
	wasExcluded, heldLast := map[netip.Addr]bool{}, map[netip.Addr]bool{}
	for _, v := range x.restricted {
		name := holder(v.Addr)
		// This gateway is the last known holder if it holds the VIP now, or if it was before and nobody holds the VIP now.
		wasExcluded[v.Addr], heldLast[v.Addr] = x.excludes(v), name == self || name == "" && x.heldLast[v.Addr]
	}
	x.mu.Lock()
	x.heldLast = heldLast
	if i := slices.IndexFunc(nodes, func(n cluster.Node) bool { return n.Name == x.node.Name }); i >= 0 {
		x.node, x.nodeSeen = nodes[i], true
	}
	x.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(x.restricted), func(v vip.VIP) bool { return x.excludes(v) == wasExcluded[v.Addr] })
}

// ExcludedByNodeSelector reports whether node= keeps this gateway from the VIP.
func (o *Owner) ExcludedByNodeSelector(addr netip.Addr) bool {
	return o.watch.exclusions.excludes(o.electionLoop.vips[addr.String()])
}

// KnowsLabels reports whether the cluster state has ever included this gateway's Node. Until then, only its name can match a
// node=.
func (o *Owner) KnowsLabels() bool {
	_, nodeSeen := o.watch.exclusions.ownNode()
	return nodeSeen
}

// updateExclusions updates the exclusions, and wakes the tasks that depend on them.
func (o *Owner) updateExclusions(nodes []cluster.Node) {
	changed := o.watch.exclusions.update(nodes, o.cfg.Name, func(addr netip.Addr) string { return o.State(addr).Holder })
	for _, v := range changed {
		o.log.Info("node= has changed whether this gateway may hold the VIP", "vip", v.Addr, "excluded", o.watch.exclusions.excludes(v))
	}
	if len(changed) > 0 {
		o.watch.kick.Kick()
		o.electionLoop.notifyChanged() // for replication
		for _, tell := range o.watch.onInterfaceChange {
			tell()
		}
	}
}

// followSelection tells the election which gateways may hold each VIP, and hands over the VIPs whose node= no longer matches
// this node. It returns when stop ends, but first finishes the handovers that have begun, which only ctx can interrupt.
func (o *Owner) followSelection(ctx, stop context.Context) {
	if len(o.watch.exclusions.restricted) == 0 {
		return
	}
	var moving sync.WaitGroup
	defer moving.Wait()
	reconcile.Every(stop, time.Second, func(context.Context) {
		o.updateExclusions(nil) // no new Nodes, but a holder may have changed
		selection := o.selection(o.roster())
		o.electionLoop.mu.Lock()
		o.electionLoop.machine.Select(selection)
		o.electionLoop.mu.Unlock()
		for _, v := range o.watch.exclusions.restricted {
			// While this gateway holds the VIP, it is in the list itself. A second name therefore means that another gateway
			// could take over.
			if successors := selection[v.Addr.String()]; len(successors) > 1 && o.misplaced(v) {
				moving.Go(func() { o.moveToMatchingNode(ctx, v, successors) })
			}
		}
	})
}

// misplaced reports whether this gateway holds the VIP although its node does not match.
func (o *Owner) misplaced(v vip.VIP) bool {
	node, _ := o.watch.exclusions.ownNode()
	return !v.Nodes.Match(node) && o.State(v.Addr).Role == election.Holder
}

// moveToMatchingNode hands the VIP to one of the gateways in successors. That gateway must have the VIP's conntrack entries,
// and be at least as healthy as this one. If none qualifies, the VIP stays.
func (o *Owner) moveToMatchingNode(ctx context.Context, v vip.VIP, successors []string) {
	began := o.electionLoop.now()
	// Ask the others whether they would take the VIP, and wait for their answers. Timing.Spread exceeds a round trip.
	o.electionLoop.offer(v.Addr)
	reconcile.Pause(ctx, max(offerEvery, o.cfg.Timing.Spread))
	accepted := o.electionLoop.accepted(v.Addr, began)
	// Drop the gateways that do not match node=, that have worse faults than this one, or that lack the conntrack entries.
	maps.DeleteFunc(accepted, func(name string, h election.Health) bool {
		if !slices.Contains(successors, name) {
			return true
		}
		hasMoreFaults := h.Faults.Compare(o.watch.faultsOf(v.Addr)) > 0
		return hasMoreFaults || o.cfg.Mirror.WhyNotReady(v.Addr, name) != ""
	})
	if len(accepted) == 0 {
		return
	}
	end, ok := o.handovers.begin(v.Addr)
	if !ok {
		return
	}
	defer end()
	successor := o.chooseSuccessor(v.Addr, election.Healthiest(accepted))
	o.log.Info("moving a VIP because this node no longer matches its node=", "vip", v.Addr, "to", successor)
	if _, err := o.handOver(ctx, v, successorChoice{to: successor}); err != nil {
		o.log.Warn("cannot move the VIP to a node that matches its node=, will retry", "vip", v.Addr, "error", err)
	}
}

// selection returns the gateways that may hold each VIP with node=. all lists the gateways with their nodes. If this gateway's
// node no longer matches, the gateway is still listed for the VIPs that it held last.
func (o *Owner) selection(all roster) election.Selection {
	selection := election.Selection{}
	for _, v := range o.cfg.VIPs {
		if v.Nodes == nil {
			continue
		}
		names := all.matching(v.Nodes).names()
		if !o.watch.exclusions.excludes(v) && !slices.Contains(names, o.cfg.Name) && !o.cfg.VoteOnly {
			names = append(names, o.cfg.Name)
		}
		selection[v.Addr.String()] = names
	}
	return selection
}

// CheckNodeSelector returns an error if the VIP's node= matches fewer than two gateways, so that the VIP could not fail over. It
// accepts a single gateway if node= gives just the name of that gateway's node.
func (o *Owner) CheckNodeSelector(addr netip.Addr) error {
	terms := o.electionLoop.vips[addr.String()].Nodes
	if terms == nil {
		return nil
	}
	return o.roster().checkSelector(terms)
}

// selectionProblems reports the VIPs that have too few gateways. A gateway that is down still counts, because the check is
// about the configuration.
func (o *Owner) selectionProblems() (problems []cluster.Problem) {
	if !o.KnowsLabels() || len(o.watch.exclusions.restricted) == 0 {
		return nil
	}
	all := o.roster()
	for _, v := range o.watch.exclusions.restricted {
		p := cluster.VIPNodesMismatch.OnField(cluster.KindVIP.Named(v.Addr.String()), "--vip", "")
		switch matching, holder := all.matching(v.Nodes), o.State(v.Addr).Holder; {
		case o.misplaced(v):
			p.Message = fmt.Sprintf("Node %s no longer matches %s, and keeps the VIP until a healthy gateway that matches has its connections: "+
				"restore the node's label, or run a gateway on a node that matches", o.cfg.NodeName, v.Nodes)
		case len(matching) == 0:
			p.Message = all.checkSelector(v.Nodes).Error()
		case slices.Contains(all.names(), holder) && holder != "" && !slices.Contains(matching.names(), holder):
			p.Message = fmt.Sprintf("its holder %s runs on a node that does not match %s: give all gateways the same node=, or restore that node's label", holder, v.Nodes)
		case len(matching) == 1 && o.cfg.Replicas > 1 && holder == o.cfg.Name:
			p.Message = fmt.Sprintf("only the gateway on %s matches %s, so the VIP cannot fail over: run a second gateway on a node that matches", o.cfg.NodeName, v.Nodes)
		default:
			continue
		}
		problems = append(problems, p)
	}
	return problems
}
