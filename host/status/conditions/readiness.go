package conditions

import (
	"time"

	"github.com/sallyport/sallyport/cluster"
)

// Readiness returns the condition Ready of the plan's routes as it is now, by name. Unlike the status that is written to the API
// server, it has no grace periods. It leaves out two kinds of route, about which other gateways know more:
//   - those whose first VIP another gateway holds
//   - those with a VIP that only other gateways are configured with (hasVIPOnlyOnOthers)
func (s ReplicaState) Readiness(now time.Time) map[string]Condition {
	problems := s.routeProblems()
	all := make(map[string]Condition, len(s.Plan.Routes))
	for i := range s.Plan.Routes {
		planned := &s.Plan.Routes[i]
		// r.Status is the route's previous status. Pretending that it was False already makes an outage count at once, without
		// its grace period.
		r := Route{Name: planned.Name, VIPs: planned.EgressIPs(), Status: Status{Programmed: Condition{Status: False}}}
		vips := s.vipsOf(r)
		hasNoOtherHolder := len(vips) == 0 || vips[0].Held || vips[0].Holder == ""
		if !s.hasVIPOnlyOnOthers(r) && hasNoOtherHolder {
			all[r.Name] = ready(s.status(r, planned.Pods, problems[r.Name], now))
		}
	}
	return all
}

func (s ReplicaState) routeProblems() map[string][]cluster.Problem {
	problems := map[string][]cluster.Problem{}
	for _, p := range s.Problems {
		if p.Object.Kind == cluster.KindRoute {
			problems[p.Object.Name] = append(problems[p.Object.Name], p)
		}
	}
	return problems
}
