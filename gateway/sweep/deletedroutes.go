package sweep

import (
	"bytes"
	"encoding/json"
	"errors"
	"io/fs"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/cluster/savedview"
	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/internal/atomicfile"
	"github.com/sallyport/sallyport/internal/safefile"
	"github.com/sallyport/sallyport/snat"
)

// This file lets open connections survive when their EgressRoute is deleted and soon created again. The deletion has removed
// their conntrack entries. When the route returns, a connection's next packet normally creates its entry again, with the pod's
// own source port. Two kinds of connections need more help: remapped ones, and those on which the pod sends nothing.

// A connection is "remapped" if SNAT has changed its source port. Suppose that pods A and B both connect from port 40000 to the
// same partner, and SNAT gives B port 40001. After the route's return, B's next packet could get port 40000. The partner would
// take B's packets for strays of A's connection. It would answer with ACKs and never with a reset, so B would hang. The holder
// therefore remembers the remapped connections of a deleted route, and restores their entries.
//
// The holder cannot know if a connection was reset while the route was gone, because the reset was dropped. It restores that
// entry too, and the entry stays until the other end closes.

// remappedKeptFor is how long a remapped connection is remembered. An agent resets the connections of a deleted route after 5 s
// (verdict.DeletionGrace), so a later restore would be useless. The other 3 s are for a holder that sees the route's return later
// than the agent does.
const remappedKeptFor = 8 * time.Second

// remappedEntry is a deleted conntrack entry whose source port SNAT had changed.
type remappedEntry struct {
	entry   conntrack.Entry
	pod     cluster.Owner
	deleted time.Time
}

// saveRemapped saves an entry whose route was deleted, if the connection is open and SNAT had changed its source port.
func (s *Sweeper) saveRemapped(e *conntrack.Entry) {
	isRemapped := !e.Callback() && e.Reply.DstPort != e.Original.SrcPort // a callback is an inbound connection
	// The entry is not worth saving if its pod has gone or been replaced since the last sweep (podGone).
	isLive := e.Open() && e.Timeout > 0
	if isRemapped && isLive && !s.change.podGone(e.Pod()) {
		s.remapped = append(s.remapped, remappedEntry{entry: *e, pod: s.change.Owners[e.Pod()], deleted: time.Now()})
	}
}

// restoreRemapped writes the remembered entries back to the kernel if a route of the plan allows them again, and their VIP is
// in held. It forgets the entries that are too old, or whose address has passed to another pod.
func (s *Sweeper) restoreRemapped(plan cluster.Plan, held map[netip.Addr]bool) error {
	var restored []conntrack.Entry
	s.remapped = slices.DeleteFunc(s.remapped, func(r remappedEntry) bool {
		if time.Since(r.deleted) > remappedKeptFor || s.change.Owners[r.entry.Pod()] != r.pod {
			return true
		}
		// public is the entry as the partner sees it: with the VIP in place of a private address that a cloud maps to the VIP.
		public := s.anchors.Public(&r.entry)
		// Successor returns the ID of the route that allows the connection now. The new ct mark gets that ID.
		route, allowed := plan.Successor(connectionOf(&public))
		// Blocks.VIP maps one of a VIP's further egress IPs to the VIP itself.
		if e := r.entry; allowed && held[plan.Blocks.VIP(public.VIP())] {
			restored = append(restored, conntrack.Entry{ // without the ID of the deleted entry
				Original: e.Original, Reply: e.Reply, Zone: e.Zone, Status: e.Status,
				TCPState: e.TCPState, Timeout: e.Timeout, Mark: snat.WithRoute(e.Mark, route),
			})
		}
		return allowed // an allowed entry is forgotten, even if the VIP is not held here
	})
	if len(s.remapped) == 0 {
		s.remapped = nil // frees the memory
	}
	if len(restored) == 0 {
		return nil
	}
	table, err := conntrack.NewWriter()
	if err != nil {
		return err
	}
	defer table.Close()
	defer s.mirror.Resync() // replication ignores this process's own writes, so the standbys need a snapshot
	return table.Put(restored)
}

// The rest of this file is for connections on which the pod only reads, and so sends no packet that would recreate the entry. The
// pod's agent can "prompt" such a connection: it makes the pod send an ACK. An agent does that by itself if it has seen the route
// deleted, or if the route has a new creationTimestamp.
//
// But on hosts without Kubernetes, the route's manifest may have been missing only on the holder's host. No agent notices that.
// So the gateway remembers the deleted route, and tells the agents when it returns. It does so even if it has restarted or handed
// the VIP over since.

// deletedRouteKeptFor is how long a deleted route is remembered.
const deletedRouteKeptFor = 24 * time.Hour

// deletedRoute is a route whose open connections were deleted.
type deletedRoute struct {
	Created time.Time `json:"created"` // the route's creationTimestamp
	Deleted time.Time `json:"deleted"`
	// Held are the route's VIPs that this gateway held then. Their standbys have deleted the connections too.
	Held []netip.Addr `json:"held,omitempty"`
}

// loadDeletedRoutes loads the deleted routes that the previous gateway process has saved.
func (s *Sweeper) loadDeletedRoutes() {
	text, err := safefile.Read(s.deletedRoutesFile, savedview.MaxSize)
	if err == nil {
		err = json.Unmarshal(text, &s.deletedRoutes)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		s.log.Warn("cannot read the routes that were deleted before the restart", "error", err)
	}
	s.savedDeletedRoutes = text
}

func (s *Sweeper) saveDeletedRoutes() {
	if s.deletedRoutesFile == "" || s.deletedRoutes == nil {
		return
	}
	if text, _ := json.Marshal(s.deletedRoutes); !bytes.Equal(text, s.savedDeletedRoutes) || atomicfile.Failed(s.deletedRoutesFile) {
		_ = atomicfile.WriteUnsynced(s.deletedRoutesFile, 0o600, text) // the status reports a failure
		s.savedDeletedRoutes = text
	}
}

// recordDeletedRoutes records the routes with the given IDs, which were deleted while they had open connections.
func (s *Sweeper) recordDeletedRoutes(routeIDs map[uint16]bool) {
	hasExpired := func(_ string, record deletedRoute) bool { return time.Since(record.Deleted) > deletedRouteKeptFor }
	maps.DeleteFunc(s.deletedRoutes, hasExpired)
	for _, r := range s.markedRoutes { // the routes that the IDs in the ct marks refer to
		if !routeIDs[r.ID] {
			continue
		}
		if s.deletedRoutes == nil {
			s.deletedRoutes = map[string]deletedRoute{}
		}
		held := s.held()
		heldVIPs := slices.DeleteFunc(slices.Clone(r.VIPs), func(vip netip.Addr) bool { return !held[vip] })
		s.deletedRoutes[r.Name] = deletedRoute{r.Created, time.Now(), heldVIPs}
	}
}

// reportReturns notifies the agents of each deleted route that is back unchanged, so that they prompt its connections.
func (s *Sweeper) reportReturns(plan cluster.Plan) {
	for _, r := range plan.Routes {
		record, was := s.deletedRoutes[r.Name]
		delete(s.deletedRoutes, r.Name)
		if was && record.Created.Equal(r.Created) {
			for _, vip := range r.VIPs {
				// The VIP must be one of this gateway's, and held here now or when the route was deleted.
				if slices.Contains(s.change.VIPs, vip) && (s.held()[vip] || slices.Contains(record.Held, vip)) {
					s.promptACKs(vip)
				}
			}
		}
	}
	s.saveDeletedRoutes()
}
