package agent

import (
	"maps"
	"net/netip"
	"slices"
	"sync/atomic"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/flows/conntrack"
	"github.com/sallyport/sallyport/host"
	"github.com/sallyport/sallyport/steer"
	"github.com/sallyport/sallyport/tunnel"
)

// markReader returns the agent's bits of an entry's ct mark, or 0 if the agent cannot have marked the connection.
type markReader func(*conntrack.Entry) uint32

// ctMarks keeps the steer.Marked of the node. A pod joins it before the rules can mark the pod's connections, and leaves it
// after the sweep has deleted them. Only the apply changes it.
type ctMarks struct {
	mask   uint32
	marked atomic.Pointer[steer.Marked] // nil before the first apply
}

func (c *ctMarks) get() steer.Marked {
	if m := c.marked.Load(); m != nil {
		return *m
	}
	return steer.Marked{}
}

// of is a markReader. The result can be an unknown value, because other software may overwrite the mark of a steered
// connection. Such a connection still has the pod's address as its source.
func (c *ctMarks) of(e *conntrack.Entry) uint32 {
	mark := e.Mark & c.mask
	if mark == 0 || e.Zone != 0 {
		return 0
	}
	m := c.get()
	known := slices.Contains(m.Values, mark)
	steered := m.IsSender(e.Original.Src) && (known || e.Reply.Dst == e.Original.Src)
	called := known && e.Status&conntrack.DstNAT == 0 && m.IsCallee(e.Reply.Src)
	if steered || called {
		return mark
	}
	return 0
}

// intact is like of, and returns 0 for an unknown value too.
func (c *ctMarks) intact(e *conntrack.Entry) uint32 {
	if mark := c.of(e); slices.Contains(c.get().Values, mark) {
		return mark
	}
	return 0
}

// forget removes the pods that have ended, unless the plan selects their addresses again.
func (c *ctMarks) forget(ended func(netip.Addr) bool, now cluster.Owners, plan cluster.Plan) {
	m := c.get()
	m.Senders = slices.DeleteFunc(slices.Clone(m.Senders), ended)
	m.Callees = slices.DeleteFunc(slices.Clone(m.Callees), func(addr netip.Addr) bool { return now.Ended(nil, addr) })
	m = m.With(tunnel.Marks{Mask: c.mask}, plan, nil)
	c.marked.Store(&m)
}

// followMarks adds the connections that the run's rules will mark. inherited has the slots from before the run.
func (a *Agent) followMarks(run *applyRun, inherited tunnel.Marks) {
	m := a.ctMarks.get().With(a.cfg.Tunnel.Marks, run.plan, run.ways)
	if a.ctMarks.marked.Load() == nil {
		m = a.withEarlierMarks(m, run, inherited)
	}
	a.sweep.called = a.sweep.called || hasCallbacks(run.snap.Routes)
	if a.sweep.called {
		m.Callees = cluster.SortedAddrs(append(cluster.AddrsOf(run.local.Pods), m.Callees...))
		m.CalleeRanges = a.podRanges(run.snap)
	}
	a.ctMarks.marked.Store(&m)
}

func (a *Agent) podRanges(snap cluster.Snapshot) (ranges []netip.Prefix) {
	for _, v6 := range []bool{false, true} {
		hold, _ := cluster.NewHold(snap, a.cfg.NodeName, v6, nil, a.cfg.PodRanges)
		ranges = append(ranges, hold.Ranges...)
	}
	return ranges
}

// withEarlierMarks adds the connections that an earlier agent has marked. No view says which pods were once selected, so
// it looks for their connections. These have a VIP's mark, leave the cluster, and are not masqueraded.
func (a *Agent) withEarlierMarks(m steer.Marked, run *applyRun, inherited tunnel.Marks) steer.Marked {
	saved, _ := a.view.Saved()
	saved = a.local(saved)
	plan, _ := cluster.Build(saved, nil)
	for _, slot := range inherited.Given {
		m.Values = append(m.Values, inherited.Value(slot))
	}
	m = m.With(a.cfg.Tunnel.Marks, plan, nil)
	pods := cluster.SortedAddrs(cluster.AddrsOf(slices.Concat(saved.Pods, run.local.Pods)))
	if hasCallbacks(saved.Routes) {
		m.Callees = pods
	}
	ranges := a.podRanges(run.snap)
	internal := slices.Clone(run.local.Internal)
	for _, n := range run.snap.Nodes {
		internal = append(internal, n.PodCIDRs...)
	}
	local, _ := host.LocalAddrs() // without them, more pods count
	found := map[netip.Addr]bool{}
	_, err := conntrack.Dump(conntrack.Mark{}, func(e *conntrack.Entry) bool {
		from := e.Original.Src
		if e.Zone != 0 || !slices.Contains(m.Values, e.Mark&a.ctMarks.mask) || m.IsSender(from) || found[from] {
			return false
		}
		leaves := !local[e.Original.Dst] && !isAmong(e.Reply.Src, run.plan.Peers, internal) && !isAmong(e.Reply.Src, pods, nil)
		if leaves && e.Reply.Dst == from && !local[from] && isAmong(from, pods, ranges) {
			found[from] = true
		}
		return false
	})
	earlier := slices.Collect(maps.Keys(found))
	if err != nil {
		a.log.Warn("cannot find the connections of formerly selected pods, so the ct marks of all pods count", "error", err)
		earlier = pods
	}
	m.Senders = cluster.SortedAddrs(slices.Concat(m.Senders, earlier))
	return m
}

func isAmong(addr netip.Addr, sorted []netip.Addr, ranges []netip.Prefix) bool {
	_, is := slices.BinarySearchFunc(sorted, addr, netip.Addr.Compare)
	return is || slices.ContainsFunc(ranges, func(r netip.Prefix) bool { return r.Contains(addr) })
}
