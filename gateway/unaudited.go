package gateway

import "github.com/sallyport/sallyport/cluster"

// unaudited reports the routes that ask for an audit although this gateway keeps no audit log.
func unaudited(cfg Config, plan cluster.Plan) (problems []cluster.Problem) {
	for _, r := range plan.Routes {
		if r.Audit && cfg.Audit == nil {
			problems = append(problems, cluster.NoAuditLog.OnField(cluster.KindRoute.Named(r.Name), "spec.audit",
				"gateway "+cfg.Gossip.Name+" keeps no audit log: choose an output with --audit-log, or remove audit: true"))
		}
	}
	return problems
}
