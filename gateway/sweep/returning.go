package sweep

import (
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/flows/conntrack"
	"github.com/sallyport/sallyport/snat"
)

// When a deleted route returns, a connection's next packet creates its entry again, with the pod's own source port. That
// is wrong for a connection that SNAT had *remapped* to another port. It would take the port of the connection that it
// had to avoid, and the partner would answer it with that connection's ACKs and never with a reset. The holder
// therefore remembers the remapped connections of a deleted route, and restores their entries.
//
// A connection whose reset was dropped meanwhile looks the same. Its entry stays until the other end closes.

// returnsWithin is how long an agent spares a deleted route's connections, plus the time by which a holder may lag.
const returnsWithin = 8 * time.Second

// remapped is a deleted entry.
type remapped struct {
	entry   conntrack.Entry
	pod     cluster.Owner
	deleted time.Time
}

// remember takes in an entry that has lost its route.
func (s *Sweeper) remember(e *conntrack.Entry) {
	isRemapped := !e.Callback() && e.Reply.DstPort != e.Original.SrcPort
	if isRemapped && e.Open() && e.Timeout > 0 && !s.owners.Ended(s.ended, e.Pod()) {
		s.remapped = append(s.remapped, remapped{entry: *e, pod: s.owners[e.Pod()], deleted: time.Now()})
	}
}

// restore writes the remembered entries that the plan admits again.
func (s *Sweeper) restore(plan cluster.Plan, held map[netip.Addr]bool) error {
	var admitted []conntrack.Entry
	s.remapped = slices.DeleteFunc(s.remapped, func(r remapped) bool {
		if time.Since(r.deleted) > returnsWithin || s.owners[r.entry.Pod()] != r.pod {
			return true
		}
		public := s.anchors.Public(&r.entry)
		route, returned := plan.Successor(connectionOf(&public))
		if e := r.entry; returned && held[plan.Blocks.VIP(public.VIP())] {
			admitted = append(admitted, conntrack.Entry{ // without the ID of the deleted entry
				Original: e.Original, Reply: e.Reply, Zone: e.Zone, Status: e.Status, TCPState: e.TCPState, Timeout: e.Timeout, Mark: snat.WithRoute(e.Mark, route),
			})
		}
		return returned
	})
	if len(s.remapped) == 0 {
		s.remapped = nil // frees the memory
	}
	if len(admitted) == 0 {
		return nil
	}
	table, err := conntrack.NewWriter()
	if err != nil {
		return err
	}
	defer table.Close()
	defer s.mirror.Compare() // replication ignores the events of this process's own writes
	return table.Put(admitted)
}

// A connection on which the pod only reads sends no next packet. An agent prompts it if it has seen the route go, or if the
// route has another creationTimestamp. But a manifest may have been missing only on the holder's host. The holder
// therefore tells the agents when the same route returns.

// goneFor is how long a deleted route is remembered.
const goneFor = 24 * time.Hour

// goneRoute is a route whose open connections were deleted.
type goneRoute struct{ created, deleted time.Time }

// noteGone takes in the IDs of such routes.
func (s *Sweeper) noteGone(orphaned map[uint16]bool) {
	maps.DeleteFunc(s.gone, func(_ string, g goneRoute) bool { return time.Since(g.deleted) > goneFor })
	for _, r := range s.routes {
		if !orphaned[r.ID] {
			continue
		}
		if s.gone == nil {
			s.gone = map[string]goneRoute{}
		}
		s.gone[r.Name] = goneRoute{r.Created, time.Now()}
	}
}

// reportReturns has the connections of the routes that are back prompted.
func (s *Sweeper) reportReturns(plan cluster.Plan) {
	for _, r := range plan.Routes {
		g, was := s.gone[r.Name]
		delete(s.gone, r.Name)
		if was && g.created.Equal(r.Created) {
			for _, vip := range r.VIPs {
				s.notify(vip)
			}
		}
	}
}
