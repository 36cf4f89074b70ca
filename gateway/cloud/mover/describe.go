package mover

import (
	"fmt"
	"maps"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/status"
	"github.com/sallyport/sallyport/vip"
)

// describe returns one cloud VIP's entry for a status: whether the cloud delivers it to this gateway, how the runs of the mover
// program (--mover) have ended, and the resulting problems.
func (m *Mover) describe() *status.Cloud {
	m.mu.Lock()
	defer m.mu.Unlock()
	r := m.delivery.Report(m.now())
	c := &status.Cloud{
		State: r.State, Since: m.since, Anchor: m.vip.Anchor, Checked: m.checked, Calls: map[string]map[string]uint64{},
	}
	for verb, byAnswer := range m.calls {
		c.Calls[verb] = maps.Clone(byAnswer)
	}
	if r.Verb != "" { // the verb, check or move, of a run that has failed
		c.Error = fmt.Sprintf("%s: %s", r.Verb, r.Error)
	}
	add := func(kind *cluster.ProblemKind, format string, args ...any) {
		p := kind.On(cluster.KindVIP.Named(m.vip.Addr.String()), fmt.Sprintf(format, args...))
		c.Problems = append(c.Problems, p.Harming(m.vip.Addr))
	}
	if r.WaitedForCloud > 0 {
		add(cluster.CloudNotDelivering, "node %s holds it, and has waited %v for the cloud to deliver it there: %s", m.cfg.Node,
			r.WaitedForCloud.Round(time.Second), whyUndelivered(r, c.Error))
	}
	switch {
	case !r.Failing: // no run has failed, or only one, which is normal
	case !m.delivery.Eligible():
		add(cluster.MoverFailing, "node %s is not eligible to hold it until the mover's check passes: %s", m.cfg.Node, r.Error)
	default:
		add(cluster.MoverFailing, "node %s cannot have the cloud move it: %s", m.cfg.Node, c.Error)
	}
	if r.TimesFoundElsewhere > 0 { // other software has assigned the address elsewhere, several times lately
		add(cluster.CloudAddressContested, "node %s had to move it back %d times in %.0f minutes: "+
			"stop the other program or Sallyport installation that assigns this address in the cloud",
			m.cfg.Node, r.TimesFoundElsewhere, m.times.ReportFor.Minutes())
	}
	return c
}

// whyUndelivered explains why the cloud does not deliver the VIP to its holder. failure is the error of the last run, or "".
func whyUndelivered(r vip.DeliveryReport, failure string) string {
	switch {
	case failure != "":
		return failure
	case r.Contradicted:
		return "the cloud's API says that it does, but packets arrive at another gateway: run `sallyport handover` to force a move"
	}
	return "the cloud accepts the move, but delivers elsewhere: check the provider's status, and whether other software assigns the address"
}
