package gateway

import (
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/flows/conntrack"
	"github.com/sallyport/sallyport/flows/mirror"
	"github.com/sallyport/sallyport/snat"
)

// sweepInterval is the least time between two sweeps that are not urgent, such as for deleted pods whose addresses were
// not reused. With 100 pods a second coming and going, a sweep per view would be a quarter of a gateway's work.
const sweepInterval = 500 * time.Millisecond

// sweeper removes the conntrack entries of deleted pods and deleted routes from the gateway's zone: the next pod with
// the address must not inherit those connections. A callback also ends when its Service goes, or when its caller is no
// longer allowed. A UDP flow ends when it is stranded.
type sweeper struct {
	zone    uint16
	vips    []netip.Addr
	anchors conntrack.Anchors
	mirror  *mirror.Mirror // nil: connections are not replicated
	fast    *fastPath
	again   func() // asks for the view to be applied again

	owners   cluster.Owners // nil before the first view
	pods     []cluster.Pod  // the pods that owners was built from
	ended    cluster.Owners // former owners of the addresses not swept yet; nil before the first sweep
	swept    time.Time
	deferred bool            // a deferred sweep is scheduled
	strands  bool            // UDP flows may be stranded since the last sweep
	plan     cluster.Plan    // of the previous view
	routes   map[uint16]bool // the route IDs of plan
}

// follow takes in the next view.
func (s *sweeper) follow(pods []cluster.Pod, plan cluster.Plan) error {
	if s.owners == nil {
		s.owners = cluster.OwnersOf(pods)
	} else {
		for addr, owner := range s.owners.Follow(s.pods, pods) {
			if _, known := s.ended[addr]; s.ended != nil && !known {
				s.ended[addr] = owner
			}
		}
	}
	s.pods = pods
	routes, over := routeIDs(plan), s.owners.Over(s.ended)
	gone := func(id uint16) bool { return s.routes[id] && !routes[id] }
	if s.mirror != nil {
		s.mirror.End(over, s.owners, s.plan, plan)
	}
	shut := func(e *conntrack.Entry) bool {
		if !e.Callback() {
			return false
		}
		o := e.Original
		answering := func(p cluster.Plan) string {
			return cluster.Answering(p.Callbacks, cluster.Protocol(o.Protocol), o.Src, netip.AddrPortFrom(o.Dst, o.DstPort))
		}
		before, now := answering(s.plan), answering(plan)
		return now == "" || before != "" && before != now
	}
	taken := func(addr netip.Addr) bool { return s.owners[addr] != cluster.Owner{} }
	urgent := s.ended == nil || !cluster.SameConsent(s.plan.Callbacks, plan.Callbacks) ||
		slices.ContainsFunc(over, taken) || slices.ContainsFunc(slices.Collect(maps.Keys(s.routes)), gone)
	// The first sweep also removes the connections of VIPs that only an earlier run had: the rules refuse their
	// packets.
	former := func(addr netip.Addr) bool { return s.ended == nil && !slices.Contains(s.vips, addr) }
	s.strands = s.strands || cluster.MayStrand(s.plan.Callbacks, plan.Callbacks)
	due := len(over) > 0 || s.strands
	switch {
	case urgent || due && time.Since(s.swept) >= sweepInterval:
		s.swept, s.deferred = time.Now(), false
		moved := map[netip.Addr]bool{} // the pods of stranded flows
		removed, err := conntrack.Forget(conntrack.Mark{}, func(own *conntrack.Entry) bool {
			public := s.anchors.Public(own)
			e := &public
			if e.Zone == s.zone && stranded(plan.Callbacks, e) {
				moved[e.Pod()] = true
				return true
			}
			return e.Zone == s.zone && (s.owners.Ended(s.ended, e.Pod()) || gone(snat.RouteOf(e.Mark)) || former(e.VIP()) || shut(e))
		})
		// The first view may be a saved one, so the removed connections may just be newer than it. Fetch them again.
		if s.ended == nil && removed > 0 && s.mirror != nil {
			s.mirror.Compare()
		}
		if err != nil {
			return err
		}
		// With their conntrack entries gone, these connections cannot return to the fast path.
		if err := s.fast.end(func(pod netip.Addr, route uint16) bool {
			return s.owners.Ended(s.ended, pod) || gone(route) || moved[pod]
		}); err != nil {
			return err
		}
		s.ended, s.strands = cluster.Owners{}, false
	case due && !s.deferred:
		s.deferred = true
		time.AfterFunc(sweepInterval, s.again)
	}
	s.plan, s.routes = plan, routes
	return nil
}

// stranded reports whether a UDP flow keeps a caller of a Service from the Service's endpoints. Such a flow is a
// callback to a pod that no longer answers at the port, or an outbound flow that uses the Service's port of the VIP and
// so receives the caller's datagrams as its replies.
func stranded(callbacks []cluster.PlannedCallback, e *conntrack.Entry) bool {
	o, r, protocol := e.Original, e.Reply, cluster.Protocol(e.Original.Protocol)
	if e.Callback() {
		return cluster.Stranded(callbacks, protocol, netip.AddrPortFrom(o.Dst, o.DstPort), netip.AddrPortFrom(r.Src, r.SrcPort))
	}
	at := netip.AddrPortFrom(r.Dst, r.DstPort)
	return cluster.Stranded(callbacks, protocol, at, netip.AddrPortFrom(o.Src, o.SrcPort)) && cluster.Answering(callbacks, protocol, o.Dst, at) != ""
}

// routeIDs returns the IDs of a plan's routes.
func routeIDs(plan cluster.Plan) map[uint16]bool {
	ids := make(map[uint16]bool, len(plan.Routes))
	for _, r := range plan.Routes {
		ids[r.ID] = true
	}
	return ids
}
