package agents

import (
	"slices"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/holderapi"
	"github.com/sallyport/sallyport/internal/escape"
)

// maxReportedText limits the text of a problem that an agent has reported.
const maxReportedText = 1000

// sanitize returns the problems of a hello that a gateway may repeat. An agent may send anything, so only the object, the field
// and the message are its own. It can report no fault of this gateway, and no reason that changes a route's conditions otherwise.
func sanitize(reported []cluster.Problem) (problems []cluster.Problem) {
	for _, p := range reported[:min(len(reported), holderapi.MostProblems)] {
		kind, _ := p.Code.Kind()
		isOfAgent := kind.Fault == 0 && (kind.Reason == cluster.NotResolved || kind.Reason == cluster.Misconfigured)
		if isOfAgent && p.Object.Kind == cluster.KindRoute {
			field := escape.Brief(p.Field, maxReportedText)
			problems = append(problems, kind.OnField(p.Object, field, escape.Brief(p.Message, maxReportedText)))
		}
	}
	return problems
}

// reportedProblems returns the problems that agents have recently reported about the plan's routes.
func (p *Probe) reportedProblems(plan cluster.Plan) (problems []cluster.Problem) {
	for _, last := range p.hellos.Range {
		if h := last.(hello); time.Now().Before(h.faultsUntil) {
			problems = append(problems, h.problems...)
		}
	}
	return slices.DeleteFunc(cluster.SortProblems(problems), func(found cluster.Problem) bool {
		return !slices.ContainsFunc(plan.Routes, func(r cluster.PlannedRoute) bool { return r.Name == found.Object.Name })
	})
}
