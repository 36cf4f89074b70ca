package agents

import (
	"fmt"
	"time"

	"github.com/sallyport/sallyport/cluster"
)

// outages returns an Outage for each route whose pods are all on nodes that drop their traffic. The nodes' agents report that in
// their hellos, their periodic messages to the holder.
func (p *Probe) outages(plan cluster.Plan) (outages []cluster.Outage) {
	for _, v6 := range []bool{false, true} {
		stopped := p.stoppedNodes(v6)
		if len(stopped) == 0 {
			continue
		}
		flows := make([]bool, len(plan.Routes))
		example := make([]string, len(plan.Routes))
		for _, pod := range plan.Pods {
			if pod.Addr.Is6() != v6 {
				continue
			}
			for _, r := range pod.Routes {
				flows[r] = flows[r] || stopped[pod.Node] == 0
				example[r] = max(example[r], pod.Node)
			}
		}
		for r, node := range example {
			if node != "" && !flows[r] {
				outages = append(outages, cluster.Outage{
					Harm: cluster.Faults(0).OfFamily(v6), Route: plan.Routes[r].Name, Lasting: true,
					Cause: fmt.Sprintf("all of its pods are on nodes that drop their traffic, such as node %s (%s): run kubectl sallyport status", node, stopped[node]),
				})
			}
		}
	}
	return outages
}

// droppingNodes returns, by node name, the faults for which an agent has recently reported that it drops an address family's
// traffic.
func (p *Probe) stoppedNodes(v6 bool) map[string]cluster.Faults {
	stopped := map[string]cluster.Faults{}
	for node, last := range p.hellos.Range {
		if h := last.(hello); h.stopped[v6] != 0 && time.Now().Before(h.stoppedUntil) {
			stopped[node.(string)] = h.stopped[v6]
		}
	}
	return stopped
}
