package gateway

import "github.com/sallyport/sallyport/cluster"

// unaudited reports the routes that ask for an audit although this gateway keeps no audit log.
func unaudited(cfg Config, plan cluster.Plan) (problems []cluster.Problem) {
	for _, r := range plan.Routes {
		if r.Audit && cfg.Audit == nil {
			problems = append(problems, cluster.Problem{
				Object: cluster.KindRoute.Named(r.Name), Field: "spec.audit", Reason: cluster.Misconfigured,
				Message: "gateway " + cfg.Gossip.Name + " keeps no audit log: choose an output with --audit-log, or remove audit: true",
			})
		}
	}
	return problems
}
