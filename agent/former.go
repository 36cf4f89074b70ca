package agent

import (
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/flows/conntrack"
	"github.com/sallyport/sallyport/tunnel"
)

// formerVIPs tracks the VIPs that routes had before they got others. A connection keeps its first way for life, so that
// way stays for as long as a connection uses it.
type formerVIPs struct {
	current   map[string][]netip.Addr        // the VIPs of each route
	had       map[netip.Addr]map[string]bool // for each former VIP, the routes that had it and still exist
	prunedAt  time.Time                      // when their connections were last checked
	witnesses map[uint32]conntrack.Entry     // for each mark, the connection that had the longest timeout then
}

// unknownRoute stands for a route from before this agent's start, of which only the VIP's mark is left.
const unknownRoute = ""

// follow takes in the routes as they are now.
func (f *formerVIPs) follow(plan cluster.Plan) {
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
	maps.DeleteFunc(f.had, func(vip netip.Addr, routes map[string]bool) bool {
		maps.DeleteFunc(routes, func(name string, _ bool) bool { _, is := now[name]; return !is && name != unknownRoute })
		return len(routes) == 0 || slices.Contains(plan.VIPs, vip)
	})
}

func (f *formerVIPs) add(vip netip.Addr, route string) {
	if f.had == nil {
		f.had = map[netip.Addr]map[string]bool{}
	}
	if f.had[vip] == nil {
		f.had[vip] = map[string]bool{}
	}
	f.had[vip][route] = true
}

// pruneEvery is how often to check whether former VIPs have connections left.
const pruneEvery = 30 * time.Second

// prune forgets the VIPs that have no connection left.
func (f *formerVIPs) prune(marks tunnel.Marks, now time.Time) error {
	if len(f.had) == 0 || now.Sub(f.prunedAt) < pruneEvery {
		return nil
	}
	f.prunedAt = now
	var tuples []conntrack.Tuple
	for _, e := range f.witnesses {
		tuples = append(tuples, e.Original)
	}
	f.witnesses = map[uint32]conntrack.Entry{}
	see := func(e *conntrack.Entry) {
		if mark := e.Mark & marks.Mask; e.Zone == 0 && mark != 0 && e.Timeout >= f.witnesses[mark].Timeout {
			f.witnesses[mark] = *e
		}
	}
	unused := func(vip netip.Addr) bool {
		slot, marked := marks.Given[vip] // a VIP that did not fit the mask has no slot and no connection
		_, alive := f.witnesses[marks.Value(slot)]
		return !marked || !alive
	}
	if conntrack.LookUp(tuples, see) == nil && !slices.ContainsFunc(slices.Collect(maps.Keys(f.had)), unused) {
		return nil
	}
	if _, err := conntrack.Dump(conntrack.Mark{}, func(e *conntrack.Entry) bool {
		see(e)
		return false
	}); err != nil {
		return err
	}
	maps.DeleteFunc(f.had, func(vip netip.Addr, _ map[string]bool) bool { return unused(vip) })
	return nil
}

// neededVIPs returns the VIPs that need a way from this node: the current and the former VIPs of routes.
func (a *Agent) neededVIPs(plan cluster.Plan) ([]netip.Addr, error) {
	if a.former.current == nil {
		if err := a.restoreFormerVIPs(); err != nil {
			return nil, err
		}
	}
	a.former.follow(plan)
	if err := a.former.prune(a.marks, time.Now()); err != nil {
		return nil, err
	}
	return cluster.SortedAddrs(slices.Concat(plan.VIPs, slices.Collect(maps.Keys(a.former.had)))), nil
}

// restoreFormerVIPs recovers the previous agent's state: its routes from the saved view, and from the kernel the VIPs
// that it had a way to.
func (a *Agent) restoreFormerVIPs() error {
	a.former.current = map[string][]netip.Addr{}
	saved, _ := a.view.Saved()
	plan, _ := cluster.Build(a.local(saved), nil)
	a.sweep.deleted.follow(plan, time.Now())
	for _, r := range plan.Routes {
		a.former.current[r.Name] = r.VIPs
	}
	marks, reserved, err := a.tunnel.Reserved(a.marks, a.cfg.Tunnel.Up(a.cfg.NodeIP, nil))
	if err != nil {
		return err
	}
	a.marks = marks
	for _, vip := range reserved {
		if !slices.Contains(plan.VIPs, vip) {
			a.former.add(vip, unknownRoute)
		}
	}
	return nil
}
