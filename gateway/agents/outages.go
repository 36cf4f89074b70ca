package agents

import (
	"fmt"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/internal/inet"
)

// outages returns an Outage for each route whose pods are all on nodes that drop their traffic. The nodes' agents report that in
// their hellos, their periodic messages to the holder.
func (p *Probe) outages(plan cluster.Plan) (outages []cluster.Outage) {
	for _, family := range inet.Families {
		dropping := p.droppingNodes(family)
		if len(dropping) == 0 {
			continue
		}
		hasWorkingNode := make([]bool, len(plan.Routes))
		exampleNode := make([]string, len(plan.Routes))
		for _, pod := range plan.Pods {
			if !family.Has(pod.Addr) {
				continue
			}
			for _, r := range pod.Routes {
				hasWorkingNode[r] = hasWorkingNode[r] || dropping[pod.Node] == 0 // 0: the node has no fault
				// max makes the choice independent of the pods' order.
				exampleNode[r] = max(exampleNode[r], pod.Node)
			}
		}
		for r, node := range exampleNode {
			if node != "" && !hasWorkingNode[r] {
				// Faults(0) says that this gateway is not at fault, so another holder would not help. Lasting has the outage
				// reported without a further wait.
				outages = append(outages, cluster.Outage{
					Harm: cluster.Faults(0).OfFamily(family), Route: plan.Routes[r].Name, Lasting: true,
					Cause: fmt.Sprintf("all of its pods are on nodes that drop their traffic, such as node %s (%s): run kubectl sallyport status", node, dropping[node]),
				})
			}
		}
	}
	return outages
}

// droppingNodes returns, by node name, the faults for which an agent has recently reported that it drops an address family's
// traffic.
func (p *Probe) droppingNodes(family inet.Family) map[string]cluster.Faults {
	dropping := map[string]cluster.Faults{}
	for node, last := range p.hellos.Range {
		if h := last.(hello); h.dropFaults[family] != 0 && time.Now().Before(h.faultsUntil) {
			dropping[node.(string)] = h.dropFaults[family]
		}
	}
	return dropping
}
