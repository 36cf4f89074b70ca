package agent

import (
	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/inspect/report"
)

// tell passes to the Teller the events that are new since the last successful apply.
func (a *Agent) tell(local cluster.Snapshot, plan cluster.Plan, problems []cluster.Problem) {
	if a.cfg.Teller == nil {
		return
	}
	now := report.PodsAfter(a.told, local, plan, problems)
	a.cfg.Teller.Tell(report.Changed(local.Pods, a.told, now))
	a.told = now
}

// toldBefore returns the events of the saved view, so that a restarted agent does not repeat them.
func (a *Agent) toldBefore() []report.Event {
	saved, ok := a.view.Saved()
	if a.cfg.Teller == nil || !ok {
		return nil
	}
	local := a.local(saved)
	plan, problems := cluster.Build(local, nil)
	return report.Pods(local.Pods, plan, problems)
}
