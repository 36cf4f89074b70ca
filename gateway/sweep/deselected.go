package sweep

import (
	"net/netip"
	"slices"
	"time"

	"github.com/sallyport/sallyport/cluster"
)

// A pod that its route no longer selects loses that route's connections. The pod's agent resets them after
// cluster.DeselectionGrace. The gateways end them too, because that agent may be down.

// deselectionGrace is longer than the agent's, because the two learn of an edit at different times. If a label returns just in
// time for the agent, a gateway that had deleted the entry would leave the connection hanging.
const deselectionGrace = cluster.DeselectionGrace + 5*time.Second

// followDeselections updates the graces with the new plan. It returns the pods whose entries must be read for them: those whose
// grace is over, and those whose routes change during one, because another route may take their connections over.
func (s *Sweeper) followDeselections() []netip.Addr {
	c := &s.change
	// A deleted pod's grace needs no timer, because its connections end at once.
	if begun := c.Deselected.Follow(c.Before, c.After, c.Now.Add(deselectionGrace)); len(slices.DeleteFunc(begun, c.podGone)) > 0 {
		time.AfterFunc(deselectionGrace, s.reapply)
	}
	if len(c.Deselected) == 0 {
		return nil
	}
	rerouted := slices.DeleteFunc(c.After.Rerouted(c.Before), func(pod netip.Addr) bool { return c.Deselected[pod] == nil })
	return append(rerouted, c.Deselected.Due(c.Now)...)
}

// scheduleSearch sets Change.Search when a search is due. A pod may have lost its route before this process started, so no change
// of the plan shows that. The first search is made with the first live view, because a saved one may be too old to have a pod's
// route. The second finds the entries that replication has brought since.
func (s *Sweeper) scheduleSearch() {
	c := &s.change
	if s.searches < 2 && s.live() && !c.Now.Before(s.nextSearch) {
		c.Search = true
		if s.searches++; s.searches == 1 {
			s.nextSearch = c.Now.Add(deselectionGrace)
			time.AfterFunc(deselectionGrace, s.reapply)
		}
	}
}
