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

// sweepApart is the least time between two walks over the connections for what has ended
// and whose place nobody took: with 100 pods a second that come and go, a walk for each
// view would be a quarter of a gateway's work.
const sweepApart = 500 * time.Millisecond

// sweeper removes from the gateway's zone what deleted pods and deleted routes leave
// behind: the next pod with the address must not take up their connections. Callbacks end with
// their Service too, and with the consent to their caller.
type sweeper struct {
	zone   uint16
	vips   []netip.Addr
	mirror *mirror.Mirror // nil: connections are not replicated
	fast   *fastPath
	again  func() // asks for another view

	standing cluster.Standing // nil before the first view
	pods     []cluster.Pod    // that it is of
	ended    cluster.Standing // whose addresses were that were not swept yet; nil before the first sweep
	swept    time.Time
	waits    bool            // something has ended and is to be swept
	plan     cluster.Plan    // before
	routes   map[uint16]bool // of that
}

// follow takes in the next view.
func (s *sweeper) follow(pods []cluster.Pod, plan cluster.Plan) error {
	if s.standing == nil {
		s.standing = cluster.StandingOf(pods)
	} else {
		for addr, owner := range s.standing.Follow(s.pods, pods) {
			if _, known := s.ended[addr]; s.ended != nil && !known {
				s.ended[addr] = owner
			}
		}
	}
	s.pods = pods
	routes, over := routeIDs(plan), s.standing.Over(s.ended)
	gone := func(id uint16) bool { return s.routes[id] && !routes[id] }
	if s.mirror != nil {
		s.mirror.End(over, s.standing, s.plan, plan)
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
	taken := func(addr netip.Addr) bool { return s.standing[addr] != cluster.Owner{} }
	urgent := s.ended == nil || !cluster.SameConsent(s.plan.Callbacks, plan.Callbacks) || slices.ContainsFunc(over, taken) || slices.ContainsFunc(slices.Collect(maps.Keys(s.routes)), gone)
	// A gateway that has just started may have had other VIPs before, and refuses by its own what belongs to those.
	former := func(addr netip.Addr) bool { return s.ended == nil && !slices.Contains(s.vips, addr) }
	left := deserted(pods, plan)
	due := len(over) > 0 || left != nil
	switch {
	case urgent || due && time.Since(s.swept) >= sweepApart:
		s.swept, s.waits = time.Now(), false
		removed, err := conntrack.Forget(conntrack.Mark{}, func(e *conntrack.Entry) bool {
			return e.Zone == s.zone && (s.standing.Ended(s.ended, e.Pod()) || gone(snat.RouteOf(e.Mark)) || former(e.VIP()) || shut(e) || left != nil && left(e))
		})
		// The first view may be a saved one: what it does not know may be newer than it, and not over.
		if s.ended == nil && removed > 0 && s.mirror != nil {
			s.mirror.Compare()
		}
		if err != nil {
			return err
		}
		// Without an entry none of them gets another lease.
		if err := s.fast.end(func(pod netip.Addr, route uint16) bool { return s.standing.Ended(s.ended, pod) || gone(route) }); err != nil {
			return err
		}
		s.ended = cluster.Standing{}
	case due && !s.waits:
		s.waits = true
		time.AfterFunc(sweepApart, s.again)
	}
	s.plan, s.routes = plan, routes
	return nil
}

// deserted tells of callbacks by UDP whose pod terminates while others are ready; nil: there can be none. On a dead node
// a pod terminates for as long as the Node is there, and who sends datagrams does not notice that nobody takes them.
func deserted(pods []cluster.Pod, plan cluster.Plan) func(*conntrack.Entry) bool {
	open := slices.DeleteFunc(slices.Clone(plan.Callbacks), func(c cluster.PlannedCallback) bool { return c.Protocol != cluster.UDP || len(c.Pods) == 0 })
	if len(open) == 0 {
		return nil
	}
	var leaving []netip.Addr
	for i := range pods {
		if pods[i].Terminating {
			leaving = append(leaving, pods[i].Addrs...)
		}
	}
	if len(leaving) == 0 {
		return nil
	}
	return func(e *conntrack.Entry) bool {
		o, pod := e.Original, e.Pod()
		return e.Callback() && slices.Contains(leaving, pod) && slices.ContainsFunc(open, func(c cluster.PlannedCallback) bool {
			return uint8(c.Protocol) == o.Protocol && c.VIP == o.Dst && c.Port == o.DstPort &&
				!slices.ContainsFunc(c.Pods, func(a netip.AddrPort) bool { return a.Addr() == pod })
		})
	}
}

// routeIDs of a plan, for telling later which are gone.
func routeIDs(plan cluster.Plan) map[uint16]bool {
	ids := make(map[uint16]bool, len(plan.Routes))
	for _, r := range plan.Routes {
		ids[r.ID] = true
	}
	return ids
}
