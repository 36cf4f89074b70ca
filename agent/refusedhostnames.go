package agent

import (
	"context"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/apply"
)

// hostnameRefusal is what the last apply has found out about the rules for hostnames.
type hostnameRefusal struct {
	// suspected is true if the kernel refused a table that had such rules. The next apply tries them again, but still holds the
	// routes' pods back: they may have resolved addresses unseen, and the kernel may accept only one family's table.
	suspected bool
	problems  []cluster.Problem // set if the kernel has accepted the tables without those rules
}

// applyRules writes the desired state. If the kernel refuses a table, it tries again without the rules for hostnames, so that one
// route's hostname does not stop the others' changes. Both families lose those rules, because a DNS response of one family has
// addresses of the other.
func (a *Agent) applyRules(ctx context.Context, run *applyRun) apply.ApplyResult {
	whole := a.kernel.Apply(ctx, run.families, nil)
	before := a.hostnameRefusal
	a.hostnameRefusal = hostnameRefusal{suspected: len(whole.Rejected) > 0 && len(run.plan.Hosts()) > 0}
	if !a.hostnameRefusal.suspected {
		if before.suspected {
			a.loop.Kick() // releases the pods
		}
		return whole
	}
	plan := run.plan
	run.plan = plan.WithoutHostnameRules()
	run.rulesPlan = run.rulesPlan.WithoutHostnameRules()
	a.buildWanted(run)
	run.plan = plan
	reduced := a.kernel.Apply(ctx, run.families, nil)
	if len(reduced.Rejected) == 0 {
		a.hostnameRefusal.problems = run.plan.RefusedHostnameProblems(a.cfg.NodeName)
		if !before.suspected {
			a.log.Warn("the kernel refuses the rules for hostnames, so their routes fail closed", "error", whole.Errors.Err())
		}
	}
	a.publishWanted(run)
	return reduced
}
