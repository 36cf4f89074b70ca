package agent

import (
	"maps"
	"net/netip"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/agent/leaks"
	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/flows/conntrack"
	"github.com/sallyport/sallyport/steer"
	"github.com/sallyport/sallyport/tunnel"
)

// sweepState is what the last apply saw, and what has changed since the last one that succeeded.
type sweepState struct {
	plan    cluster.Plan
	pods    []cluster.Pod
	owners  cluster.Owners
	gained  map[netip.Addr]bool // addresses with other routes than before
	left    map[netip.Addr]bool // VIPs that a route has lost
	ended   cluster.Owners      // owners that are gone; nil before the first sweep
	marks   map[uint32]bool     // the marks that had a way, and whether a gateway still had the VIP
	deleted deletedRoutes
	// called means that a route has had callbacks, so that a pod may have steered connections of which it is not the source.
	called bool
}

// follow takes in the next view.
func (m *sweepState) follow(pods []cluster.Pod, plan cluster.Plan) {
	if m.gained == nil {
		m.gained = map[netip.Addr]bool{}
		m.left = map[netip.Addr]bool{}
	}
	for _, vip := range plan.LostVIPs(m.plan) {
		m.left[vip] = true
	}
	for _, addr := range plan.Rerouted(m.plan) {
		m.gained[addr] = true
	}
	if m.owners == nil {
		m.owners = cluster.OwnersOf(pods)
	} else {
		for addr, owner := range m.owners.Follow(m.pods, pods) {
			delete(m.deleted.had, addr)
			if _, known := m.ended[addr]; m.ended != nil && !known {
				m.ended[addr] = owner
			}
		}
	}
	m.plan, m.pods = plan, pods
}

// podGone reports whether a connection's pod is gone. The pod is the source or, for a callback, the end that replies.
// The other end is never a pod.
func (m *sweepState) podGone(e *conntrack.Entry) bool {
	from, to := m.owners.Ended(m.ended, e.Original.Src), m.owners.Ended(m.ended, e.Reply.Src)
	if m.ended == nil { // before the first sweep: neither end is a current pod
		return from && to
	}
	return from || to
}

// sendsUnanswered reports whether the entry is a pod's UDP flow that has had no reply.
func (m *sweepState) sendsUnanswered(e *conntrack.Entry) bool {
	_, fromPod := m.owners[e.Original.Src]
	return fromPod && e.Original.Protocol == unix.IPPROTO_UDP && e.Status&conntrack.SeenReply == 0
}

// forget removes the conntrack entries that the view has made stale. A pod that gained a route may have unanswered
// flows: they carry the old decision and the old translation, and would keep both for as long as the pod keeps trying.
// And no other pod may inherit the entries of a deleted pod or a deleted route.
//
// An unanswered UDP flow does not keep a VIP that has left its route. Gateways do not replicate such a flow, so the next
// holder would refuse it for as long as the pod sends.
//
// The same dump finds leaks. After damage to the rules, it runs even if the view is the same.
func (a *Agent) forget(pods []cluster.Pod, plan cluster.Plan, ways []tunnel.Way, damaged bool) error {
	m := &a.sweep
	m.follow(pods, plan)
	if m.deleted.follow(plan, time.Now()) {
		time.AfterFunc(deletionGrace, a.loop.Kick)
	}
	marks := make(map[uint32]bool, len(ways))
	left := map[uint32]bool{}
	vips := map[uint32]netip.Addr{}
	for _, w := range ways {
		vips[w.Mark] = w.VIP
		marks[w.Mark] = !w.Gone
		left[w.Mark] = m.left[w.VIP] || !slices.Contains(plan.VIPs, w.VIP)
	}
	over := m.ended == nil || len(m.owners.Over(m.ended)) > 0 || !maps.Equal(m.marks, marks)
	scope := sweep{sources: slices.AppendSeq(m.owners.Over(m.ended), maps.Keys(m.gained))}
	scope.everything = m.ended == nil || !maps.Equal(m.marks, marks) || len(m.left) > 0 || m.deleted.due() || (over && m.called)
	if damaged {
		scope.sources = append(scope.sources, leaks.Selected(plan)...)
	}
	if !scope.everything && len(scope.sources) == 0 {
		return nil
	}
	var orphans, adoptees []conntrack.Entry
	scope.stale = func(e *conntrack.Entry) bool {
		mark, ended := a.ctMarks.intact(e), over && m.podGone(e)
		switch {
		case left[mark] && m.sendsUnanswered(e):
			return true
		case mark == steer.Ended(a.cfg.Tunnel.Marks).Value:
			return ended
		case mark != 0:
			switch fate := m.deleted.fateOf(e, vips[mark]); {
			case ended:
				return true
			case fate == orphaned:
				orphans = append(orphans, *e)
				return false
			case fate == adopted && e.Promptable():
				adoptees = append(adoptees, *e)
			}
			held, known := marks[mark]
			// If the VIP is gone, TCP entries stay so that they get a reset. Other flows continue as new ones.
			return !known || !held && e.Original.Protocol != unix.IPPROTO_TCP
		case e.Status&conntrack.SeenReply == 0 && m.gained[e.Original.Src]:
			return true
		}
		// An unmarked connection from before its pod had a route would let the next pod out unsteered. The first sweep
		// skips these, because a source that is no pod may be the host itself. The reply tuple has the real destination
		// behind a Service.
		return ended && m.ended != nil && plan.Takes(e.Reply.Src, cluster.Protocol(e.Original.Protocol), e.Reply.SrcPort)
	}
	if err := a.leaks.run(scope); err != nil {
		return err
	}
	if err := a.endOrphans(orphans); err != nil {
		return err
	}
	go a.restoreAdopted(adoptees) // prompts are paced, and new pods wait for this apply
	m.deleted.swept()
	if over {
		a.ctMarks.forget(func(addr netip.Addr) bool { return m.owners.Ended(m.ended, addr) }, m.owners, plan)
	}
	m.gained, m.ended, m.marks = nil, cluster.Owners{}, marks
	return nil
}

func hasCallbacks(routes []cluster.Route) bool {
	return slices.ContainsFunc(routes, func(r cluster.Route) bool { return len(r.Callbacks) > 0 })
}
