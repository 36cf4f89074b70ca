package agent

import (
	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/hostfirewall"
	"github.com/sallyport/sallyport/datapath/steer"
	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/host/apply"
	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/vip/segment"
)

// want returns the desired kernel state of one address family, or nil if the family needs none. IPv4 is set up even
// before there are routes.
func (a *Agent) want(run *applyRun, family inet.Family) (*apply.Wanted, []cluster.Problem) {
	node, problems := a.describeNode(run, family)
	tunnelEndpoint := run.snap.TunnelAddr(a.cfg.NodeName, a.cfg.NodeIP, family)
	// A family is unused, and needs no tunnel, in two cases:
	//   - It is IPv6, and no route, VIP or CNI needs IPv6.
	//   - The node has neither an address nor a selected pod in the family.
	steersIPv6 := run.rulesPlan.UsesFamily(inet.IPv6) || len(node.VIPs) != 0
	needsNoIPv6 := family == inet.IPv6 && !steersIPv6 && !a.dataPlane.NeedsIPv6(run.snap, run.local.Pods)
	unused := needsNoIPv6 || (!tunnelEndpoint.IsValid() && len(node.Plan.Pods) == 0)
	// An unused family needs no table either, unless it must hold packets back. Pods may have addresses of this family even if the
	// Node has none.
	mayHavePods := len(node.Pods.Ranges)+len(node.Pods.Known) > 0
	mayNeedRules := mayHavePods && run.rulesPlan.UsesFamily(family)
	if unused && len(node.Holds) == 0 && !mayNeedRules {
		return nil, nil
	}
	hairpin := node.Plan.Hairpin(run.snap, a.cfg.NodeName, node.Pods) // the Services at VIPs that this node's pods may use
	a.dataPlane.Catch(&node, hairpin, run.responses)

	table := node.Table()
	if !a.hasSteered {
		// No connection has the agent's ct mark yet. So omit the chains that protect that mark: every packet would pass them.
		steer.LeaveMarksUnprotected(&table)
	}
	if a.cfg.Names.Port != 0 {
		steer.CloseHolderAPIPort(&table, a.cfg.Names.Port) // drops pods' packets to that port, which is for agents only
	}
	steer.AddBlockProbes(&table, run.plan.Blocks) // lets a holder test whether this node knows a VIP's CIDR of further egress IPs
	steer.AddHairpin(&table, run.tunnel, hairpin)
	run.responses.AddTo(&table, node.Plan, node.Pods) // queues DNS responses for inspection
	// Record the pods that connect to a route's destination without being selected, so that the status can give advice.
	steer.RecordUnselected(&table, cluster.NewAdvisor(run.local, node.Plan))
	a.dataPlane.Adapt(&table, node)
	hostfirewall.CountTunnelled(&table, run.tunnel, a.hasSteered, steer.RestoreTunnelled)

	routed := node.VIPs
	if !a.awake { // the first ip rule slows down all route lookups of the host
		routed = nil
	}
	tunnelPlan := run.tunnel.AgentPlan(tunnelEndpoint, routed)
	tunnelPlan.Family = family
	tunnelPlan.Headroom = segment.Headroom(a.cfg.NodeIP, a.cfg.VIPs) // for the second encapsulation of an IPv6 cloud VIP
	// Without a tunnel, the table only drops packets. An example is the IPv6 destinations of a route that has only IPv4 VIPs.
	onlyDrops := unused || (len(node.VIPs) == 0 && !tunnelEndpoint.IsValid())
	return &apply.Wanted{Tunnel: tunnelPlan, Table: table, Node: &node, NoTunnel: onlyDrops}, problems
}

// describeNode collects what one address family's rules follow from.
func (a *Agent) describeNode(run *applyRun, family inet.Family) (steer.Node, []cluster.Problem) {
	// A new pod may send before the agent knows it. pods has the addresses that such a pod can have. They are the node's pod
	// CIDRs, plus the outliers: the bridge subnets and single pod addresses outside those CIDRs. Problems reports the pods outside
	// the ranges, so the single addresses are added only after that call.
	pods := cluster.NewUnknownPodRanges(run.snap, a.cfg.NodeName, family, run.local.Pods, a.dataPlane.PodCIDRs())
	pods = pods.WithOutliers(cluster.OutlierAddrs{Subnets: run.outlierAddrs.Subnets}, family)
	problems := pods.Problems(run.snap.Routes, a.cfg.NodeName, family)
	pods = pods.WithOutliers(run.outlierAddrs, family).WithKnown(run.unlistedBystanders, family)
	view := cluster.NodeView{
		Snapshot: run.local, Family: family, Plan: run.rulesPlan.Of(family), PlanProblems: run.planProblems, PodRanges: pods,
	}
	return steer.Node{
		Tunnel: run.tunnel, Family: family, Plan: run.plan.Of(family), Holds: view.Holds(), Pods: pods,
		VIPs: tunnel.OfFamily(family, run.policyRoutes), Marked: a.ctMarks.Get(), Grace: run.grace,
		HolderAPIPort: a.cfg.Names.Port, APIServers: run.local.APIServers, ContainerNetworks: a.exemptNetworks, IPVS: isIPVSLoaded(),
	}, problems
}
