package sweep

import (
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/datapath/tunnel"
)

// FormerVIPs tracks the VIPs that an edit has removed from an EgressRoute. A connection keeps its first VIP for life, so the
// VIP's fwmark and routing table stay for as long as a connection uses them.
type FormerVIPs struct {
	current      map[string][]netip.Addr        // the VIPs of each route
	formerRoutes map[netip.Addr]map[string]bool // for each former VIP, the routes that had it and still exist
	prunedAt     time.Time                      // when their connections were last checked
	// longestLived saves most dumps of conntrack. It has one entry for each VIP's ct mark: the one with the longest timeout at
	// prunedAt. While that entry exists, its VIP is known to be in use.
	longestLived map[uint32]conntrack.Entry
}

// unknownRoute stands for a route from before this agent's start, of which only the VIP's mark is left.
const unknownRoute = ""

// recordPlan records the VIPs that the plan's routes have lost. It forgets a former VIP that is in use again, or whose routes are
// gone.
func (f *FormerVIPs) recordPlan(plan cluster.Plan) {
	now := make(map[string][]netip.Addr, len(plan.Routes))
	for _, r := range plan.Routes {
		now[r.Name] = r.VIPs
		for _, vip := range f.current[r.Name] {
			if !slices.Contains(r.VIPs, vip) {
				f.add(vip, r.Name)
			}
		}
	}
	f.current = now
	maps.DeleteFunc(f.formerRoutes, func(vip netip.Addr, routes map[string]bool) bool {
		maps.DeleteFunc(routes, func(name string, _ bool) bool { _, is := now[name]; return !is && name != unknownRoute })
		return len(routes) == 0 || slices.Contains(plan.VIPs, vip)
	})
}

func (f *FormerVIPs) add(vip netip.Addr, route string) {
	if f.formerRoutes == nil {
		f.formerRoutes = map[netip.Addr]map[string]bool{}
	}
	if f.formerRoutes[vip] == nil {
		f.formerRoutes[vip] = map[string]bool{}
	}
	f.formerRoutes[vip][route] = true
}

// pruneEvery is how often to check whether former VIPs have connections left.
const pruneEvery = 30 * time.Second

// prune forgets the VIPs that have no connection left. It first looks up the entries of longestLived, and dumps conntrack only
// if one of the former VIPs then seems unused.
func (f *FormerVIPs) prune(marks tunnel.Marks, now time.Time) error {
	if len(f.formerRoutes) == 0 || now.Sub(f.prunedAt) < pruneEvery {
		return nil
	}
	f.prunedAt = now
	var tuples []conntrack.Tuple
	for _, e := range f.longestLived {
		tuples = append(tuples, e.Original)
	}
	f.longestLived = map[uint32]conntrack.Entry{}
	keepIfLongestLived := func(e *conntrack.Entry) {
		if mark := e.Mark & marks.Mask; e.Zone == 0 && mark != 0 && e.Timeout >= f.longestLived[mark].Timeout {
			f.longestLived[mark] = *e
		}
	}
	unused := func(vip netip.Addr) bool {
		// A slot is the number of a VIP's fwmark. A VIP for which the mask had no room has no slot, and so no connection.
		slot, hasSlot := marks.Given[vip]
		_, alive := f.longestLived[marks.Value(slot)]
		return !hasSlot || !alive
	}
	former := slices.Collect(maps.Keys(f.formerRoutes))
	if conntrack.LookUp(tuples, keepIfLongestLived) == nil && !slices.ContainsFunc(former, unused) {
		return nil
	}
	if _, err := conntrack.Dump(conntrack.Mark{}, func(e *conntrack.Entry) bool {
		keepIfLongestLived(e)
		return false
	}); err != nil {
		return err
	}
	maps.DeleteFunc(f.formerRoutes, func(vip netip.Addr, _ map[string]bool) bool { return unused(vip) })
	return nil
}

// NewFormerVIPs recovers the previous agent's state from its plan, and from the VIPs whose fwmarks are reserved in the kernel.
func NewFormerVIPs(saved cluster.Plan, reserved []netip.Addr) *FormerVIPs {
	f := &FormerVIPs{}
	f.recordPlan(saved)
	for _, vip := range reserved {
		if !slices.Contains(saved.VIPs, vip) {
			f.add(vip, unknownRoute)
		}
	}
	return f
}

// UpdateNeeded takes in a new plan, and returns the VIPs that need a policy route on this node: the current and the former VIPs
// of routes.
func (f *FormerVIPs) UpdateNeeded(plan cluster.Plan, marks tunnel.Marks) ([]netip.Addr, error) {
	f.recordPlan(plan)
	if err := f.prune(marks, time.Now()); err != nil {
		return nil, err
	}
	return cluster.SortedAddrs(slices.Concat(plan.VIPs, slices.Collect(maps.Keys(f.formerRoutes)))), nil
}
