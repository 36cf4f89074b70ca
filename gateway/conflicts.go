package gateway

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/gateway/news"
	"github.com/sallyport/sallyport/host/status"
	"github.com/sallyport/sallyport/internal/netfilter"
)

// Only one gateway sees that someone else has a VIP's address: the holder, which probes for it, or the gateway whose host has it.
// That gateway tells the others in its news, so that the status of each shows the problem.

// advertiseConflicts publishes the conflicts that this gateway sees. healthProblems are those of the health checks.
func (r *Gateway) advertiseConflicts(healthProblems []cluster.Problem) {
	s := status.Status{Dropped: map[string]netfilter.Counts{}}
	r.owner.Describe(&s)
	occupied, _ := r.owner.OccupiedProblems()
	var conflicts []news.Conflict
	for _, p := range slices.Concat(s.Problems, occupied, healthProblems) {
		addr, err := netip.ParseAddr(p.Object.Name)
		if err == nil && p.Object.Kind == cluster.KindVIP && p.Reason == cluster.Duplicate {
			conflicts = append(conflicts, news.Conflict{Code: p.Code, Addr: addr, Message: p.Message})
		}
	}
	r.board.Edit(func(n *news.News) { n.Conflicts = conflicts })
}

// addOthersConflicts adds the conflicts that live gateways have advertised, unless the status has them already.
func (r *Gateway) addOthersConflicts(s *status.Status) {
	for _, m := range r.gossip.Members() {
		if m.Self || !m.Alive {
			continue
		}
		known := s.Problems
		for _, c := range news.Of(m).Conflicts {
			kind, isDeclared := c.Code.Kind()
			message := cmp.Or(c.Message, kind.Meaning+": see the status of gateway "+m.Name)
			p := kind.On(cluster.KindVIP.Named(c.Addr.String()), message)
			isSame := func(other cluster.Problem) bool { return other.Code == p.Code && other.Object == p.Object }
			if isDeclared && !slices.ContainsFunc(known, isSame) {
				s.Problems = append(s.Problems, p)
			}
		}
	}
}
