package cluster

import (
	"maps"
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/internal/netfilter"
)

// Some packets match none of their pod's routes, and still must not leave with the node's IP. A pod that the agent does not know
// yet may turn out to be selected, for example. A "hold" describes one such kind of packet, which the node drops or rejects.
// This file lists all holds of a node. Package steer builds each of its tables, the BPF maps beside Cilium and the prohibit routes
// from that list.

// HoldKind says why a node holds packets back. It is a part of the names of nftables objects.
type HoldKind string

// The kinds of hold.
const (
	HoldDeleted   HoldKind = "deleted"    // the pod's route was deleted a moment ago, or is invalid
	HoldEvicted   HoldKind = "evicted"    // a full DNS cache has dropped the address from the pod's route
	HoldClusterIP HoldKind = "cluster-ip" // the pod's route lists a Service, and not the Service's endpoint
	HoldUnknown   HoldKind = "unknown"    // a route may select the pod, which the agent does not know yet
	HoldExclusive HoldKind = "exclusive"  // an exclusive route has the destination, and does not select the pod
	HoldRouteless HoldKind = "routeless"  // the pod's destinations are not known: see routeless.go
	HoldInPool    HoldKind = "wide"       // the pod's route has the destination, but cannot steer it: see podpool.go

	HoldInBlock          HoldKind = "in-block"           // the pod's route has the destination, inside a block of egress IPs
	HoldUnknownInBlock   HoldKind = "unknown-in-block"   // like HoldUnknown, for such a destination
	HoldExclusiveInBlock HoldKind = "exclusive-in-block" // like HoldExclusive, for such a destination
	HoldRoutelessInBlock HoldKind = "routeless-in-block" // like HoldRouteless, for such a destination
)

// Hold is traffic that a node holds back, unless a route steers it.
type Hold struct {
	Kind HoldKind
	From Senders
	// To has the destinations, either for each pod or for all senders. Each match has the value Matched.
	To netfilter.Classifier
	// Dialled, if it has Sources, limits the hold to the connections that were DNATed from one of its destinations.
	Dialled netfilter.Classifier
	// IfMasqueraded limits the hold to the packets that the node masquerades. To lies in the pod pool, where only that shows that
	// a packet is not for a pod.
	IfMasqueraded bool
	// SparesDNSAndAPI keeps port 53 and the API servers reachable.
	SparesDNSAndAPI bool
	// Reject tells the sender. Otherwise the packet is dropped, so that a retransmission can use a route that has arrived since.
	Reject bool
}

// Senders are some of a node's pods.
type Senders struct {
	Pods      []netip.Addr   // sorted
	UnknownIn []netip.Prefix // the addresses in these CIDRs that belong to no known pod
}

func (s Senders) empty() bool { return len(s.Pods)+len(s.UnknownIn) == 0 }

// Matched is the value of a classifier in which only the fact of a match counts.
const Matched = 1

func matched(PlannedRoute) uint32 { return Matched }

// StandsForARoute reports whether the hold has just the packets that a route would steer, if the node had that route or pod.
func (h Hold) StandsForARoute() bool {
	lacksRouteOrPod := h.Kind == HoldDeleted || h.Kind == HoldEvicted || h.Kind == HoldUnknown
	return !h.IfMasqueraded && lacksRouteOrPod
}

// InBlocks reports whether the hold's destinations lie in blocks of egress IPs, which Plan.Excluded contains.
func (h Hold) InBlocks() bool {
	return slices.Contains([]HoldKind{HoldInBlock, HoldUnknownInBlock, HoldExclusiveInBlock, HoldRoutelessInBlock}, h.Kind)
}

// NodeView is what decides one node's holds in one address family.
type NodeView struct {
	Snapshot // the node's part of the cluster state
	Family   inet.Family
	// Plan is of that family. It includes the routes that only block traffic (PlannedRoute.BlocksOnly).
	Plan         Plan
	PlanProblems []Problem // as Build has returned them
	PodRanges    UnknownPodRanges
}

// Holds returns all that the node holds back, in the order in which packets are checked.
func (n NodeView) Holds() []Hold {
	failsClosed := func(r *PlannedRoute) bool { return !r.FailOpen }
	unknown, routeless := Senders{UnknownIn: n.PodRanges.Ranges}, n.routelessSenders()
	everyPod := Senders{Pods: n.PodRanges.Known, UnknownIn: n.PodRanges.Ranges}

	evicted := holdOnOwnPods(HoldEvicted, n.Plan, func(r *PlannedRoute) bool { return r.BlocksOnly && r.Rejects })
	evicted.Reject = true
	holds := []Hold{holdOnOwnPods(HoldDeleted, n.Plan, func(r *PlannedRoute) bool { return r.BlocksOnly && !r.Rejects }), evicted}
	if listed := n.listedClusterIPs(); len(listed.Sources) > 0 {
		holds = append(holds, Hold{
			Kind: HoldClusterIP, From: sendersOf(listed), Dialled: listed,
			To: n.outsideCluster(), SparesDNSAndAPI: true, Reject: true,
		})
	}
	holds = append(holds, Hold{Kind: HoldUnknown, From: unknown, To: destinationsOf(n.Plan, failsClosed)}, Hold{
		Kind: HoldExclusive, From: everyPod, To: exclusiveDestinations(n.Plan),
	})
	if !routeless.empty() {
		holds = append(holds, Hold{Kind: HoldRouteless, From: routeless, To: n.outsideCluster(), SparesDNSAndAPI: true})
	}
	holds = slices.Concat(holds, n.holdsInBlocks(unknown, everyPod, routeless), n.holdsInPool(unknown, routeless))
	return slices.DeleteFunc(holds, func(h Hold) bool {
		return h.From.empty() || len(h.To.Sources)+len(h.To.DefaultTargets) == 0
	})
}

// holdsInBlocks returns the holds on packets to other hosts inside a block, which no route can steer. They spare the addresses
// that are the cluster's own for another reason.
func (n NodeView) holdsInBlocks(unknown, everyPod, routeless Senders) []Hold {
	reachesIntoBlock := func(r *PlannedRoute) bool { return !r.FailOpen && len(r.InBlocks) > 0 }
	routeReachesIntoBlock := func(r PlannedRoute) bool { return reachesIntoBlock(&r) }
	if len(n.Plan.Blocks) == 0 || (routeless.empty() && !slices.ContainsFunc(n.Plan.Routes, routeReachesIntoBlock)) {
		return nil
	}
	plan := Plan{Pods: n.Plan.Pods, Routes: slices.Clone(n.Plan.Routes)}
	for i := range plan.Routes {
		plan.Routes[i].Destinations = plan.Routes[i].InBlocks
	}
	blocks := filter(slices.Collect(maps.Values(n.Plan.Blocks)), func(p *netip.Prefix) bool { return n.Family.Has(p.Addr()) })
	own := n.ownRangesBesideBlocks(n.InternalRanges())
	plan.Excluded = filter(own, func(p *netip.Prefix) bool { return slices.ContainsFunc(blocks, p.Overlaps) })
	selected := holdOnOwnPods(HoldInBlock, plan, reachesIntoBlock)
	selected.Reject = true
	wholeBlocks := netfilter.Classifier{Except: plan.Excluded}
	for _, block := range slices.SortedFunc(slices.Values(blocks), netip.Prefix.Compare) {
		wholeBlocks.DefaultTargets = append(wholeBlocks.DefaultTargets, netfilter.Target{CIDR: block, Value: Matched})
	}
	return []Hold{
		selected,
		{Kind: HoldUnknownInBlock, From: unknown, To: destinationsOf(plan, reachesIntoBlock)},
		{Kind: HoldExclusiveInBlock, From: everyPod, To: exclusiveDestinations(plan)},
		{Kind: HoldRoutelessInBlock, From: routeless, To: wholeBlocks, SparesDNSAndAPI: true},
	}
}

// holdsInPool returns the holds on masqueraded packets into the pod pool, which the other holds leave out.
func (n NodeView) holdsInPool(unknown, routeless Senders) []Hold {
	pools := filter(n.PodPool, func(p *netip.Prefix) bool { return n.Family.Has(p.Addr()) })
	reachesIntoPool := func(r *PlannedRoute) bool { return !r.FailOpen && len(r.InPool) > 0 }
	routeReachesIntoPool := func(r PlannedRoute) bool { return reachesIntoPool(&r) }
	if len(pools) == 0 || (routeless.empty() && !slices.ContainsFunc(n.Plan.Routes, routeReachesIntoPool)) {
		return nil
	}
	// plan has only the destinations in the pool, and excludes the cluster's known addresses there.
	plan := Plan{Pods: n.Plan.Pods, Routes: slices.Clone(n.Plan.Routes)}
	for i := range plan.Routes {
		plan.Routes[i].Destinations = plan.Routes[i].InPool
	}
	own := n.ownRangesBesideBlocks(n.Internal)
	plan.Excluded = filter(own, func(p *netip.Prefix) bool { return slices.ContainsFunc(pools, p.Overlaps) })
	wholePool := netfilter.Classifier{Except: plan.Excluded}
	for _, pool := range pools {
		wholePool.DefaultTargets = append(wholePool.DefaultTargets, netfilter.Target{CIDR: pool.Masked(), Value: Matched})
	}
	holds := []Hold{
		holdOnOwnPods(HoldInPool, plan, reachesIntoPool),
		{Kind: HoldUnknown, From: unknown, To: destinationsOf(plan, reachesIntoPool)},
		{Kind: HoldRouteless, From: routeless, To: wholePool, SparesDNSAndAPI: true},
	}
	for i := range holds {
		holds[i].IfMasqueraded = true
	}
	return holds
}

// ownRangesBesideBlocks returns the cluster's own CIDRs with the internal ones. The blocks do not count as internal.
func (n NodeView) ownRangesBesideBlocks(internal []netip.Prefix) []netip.Prefix {
	return reservedRanges(nodesOf(n.Nodes, new(problems)), n.Plan.VIPs, nil, n.Plan.Blocks.removeFrom(internal)).prefixes()
}

// holdOnOwnPods returns a hold on the packets from some routes' pods to these routes' destinations.
func holdOnOwnPods(kind HoldKind, plan Plan, applies func(*PlannedRoute) bool) Hold {
	to := Classifier("", plan.WithRoutes(func(r *PlannedRoute) bool { return applies(r) && len(r.Destinations) > 0 }), matched)
	return Hold{Kind: kind, From: sendersOf(to), To: to}
}

func sendersOf(c netfilter.Classifier) (from Senders) {
	for _, s := range c.Sources {
		from.Pods = append(from.Pods, s.Addr)
	}
	return from
}

// destinationsOf returns the destinations of some routes, for any sender.
func destinationsOf(plan Plan, applies func(*PlannedRoute) bool) netfilter.Classifier {
	c := netfilter.Classifier{Except: plan.Excluded}
	for i := range plan.Routes {
		if r := &plan.Routes[i]; applies(r) {
			c.DefaultTargets = append(c.DefaultTargets, Targets(r.Destinations, Matched)...)
		}
	}
	return c
}

// exclusiveDestinations leaves out the implied destinations. A route has those only so that its own pods cannot bypass the VIP.
func exclusiveDestinations(plan Plan) netfilter.Classifier {
	c := destinationsOf(plan, func(r *PlannedRoute) bool { return r.Exclusive })
	c.DefaultTargets = slices.DeleteFunc(c.DefaultTargets, func(t netfilter.Target) bool { return t.Tier == impliedTier })
	return c
}
