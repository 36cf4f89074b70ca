package agent

import (
	"net/netip"

	"github.com/sallyport/sallyport/agent/ctmark"
	"github.com/sallyport/sallyport/agent/sweep"
	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/tunnel"
)

// neededVIPs returns the VIPs for which this node needs a fwmark and a routing table: the VIPs of the routes, and former VIPs
// that still have connections. The first call reads which VIPs and fwmarks the previous agent has left in the kernel's ip
// rules.
func (a *Agent) neededVIPs(plan cluster.Plan) ([]netip.Addr, error) {
	if a.formerVIPs == nil {
		marks, reserved, err := a.tunnel.Reserved(a.marks, a.cfg.Tunnel.AgentPlan(a.cfg.NodeIP, nil))
		if err != nil {
			return nil, err
		}
		a.marks = marks
		a.awake = len(reserved) > 0
		a.formerVIPs = sweep.NewFormerVIPs(a.saved.Plan, reserved)
	}
	return a.formerVIPs.UpdateNeeded(plan, a.marks)
}

// followMarks runs in each apply, a pass in which the agent updates the kernel. It tells a.ctMarks which connections the new rules
// will give a ct mark. Other software may set the same bits, so the agent trusts a ct mark only on those connections. inherited
// says which fwmark stood for each VIP before the apply.
func (a *Agent) followMarks(run *applyRun, inherited tunnel.Marks) {
	view := ctmark.View{Snapshot: run.local, Plan: run.plan, PodRanges: func() []netip.Prefix { return a.podCIDRs(run.snap) }}
	if !a.ctMarks.Initialized() {
		// This is the first apply. Add the connections that the previous agent has marked; a.saved is that agent's last state.
		if err := a.ctMarks.Inherit(a.saved, view, run.policyRoutes, inherited); err != nil {
			a.log.Warn("cannot find the connections of formerly selected pods, so the ct marks of all pods count", "error", err)
		}
		a.saved = ctmark.View{}
	}
	a.ctMarks.AddView(view, run.policyRoutes)
}
