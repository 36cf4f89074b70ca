// Package ctmark distinguishes the ct marks that the agent's rules have set from those of other software, which may use the
// same bits. It does so by the addresses of the conntrack entry.
package ctmark

import (
	"maps"
	"net/netip"
	"slices"
	"sync/atomic"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/datapath/steer"
	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/host/check"
)

// Reader returns the agent's bits of an entry's ct mark, or 0 if the agent cannot have marked the connection.
type Reader func(*conntrack.Entry) uint32

// Marks tracks the node's pods whose connections can have the agent's ct mark. It keeps them in a steer.Marked, in two lists:
//   - Senders are the pods that a route selects or has selected.
//   - Callees are the pods that can receive callbacks, which are inbound connections to a VIP.
//
// A pod is added before the rules can mark its connections, and removed after package sweep has deleted them. Only the goroutine
// that applies the view (the cached cluster state) changes a Marks.
type Marks struct {
	Layout tunnel.Marks // which bits of the mark are the agent's

	marked atomic.Pointer[steer.Marked] // nil before the first apply
	called bool                         // some route has had callbacks
}

// Get returns the addresses and ct mark values of the connections that the agent can have marked.
func (c *Marks) Get() steer.Marked {
	if m := c.marked.Load(); m != nil {
		return *m
	}
	return steer.Marked{}
}

// Of returns the agent's bits of the entry's ct mark, or 0 if the agent cannot have set them. The result can be a value that no
// VIP has, because other software may overwrite the mark of a connection that goes through a VIP.
func (c *Marks) Of(e *conntrack.Entry) uint32 {
	mark := e.Mark & c.Layout.Mask
	if mark == 0 || e.Zone != 0 { // the agent's connections are in zone 0; a gateway on this host has a zone of its own
		return 0
	}
	m := c.Get()
	knownValue := slices.Contains(m.Values, mark)
	// A sender's connection counts if its mark is one that the agent uses. Other software may have overwritten the mark, so the
	// connection also counts if this node has not masqueraded it: one that goes through a VIP keeps the pod's source address.
	outbound := m.IsSender(e.Original.Src) && (knownValue || e.Reply.Dst == e.Original.Src)
	// In a callback, a callee replies. Only the gateway DNATs a callback, so connections that this node has DNATed do not count.
	called := knownValue && e.Status&conntrack.DstNAT == 0 && m.IsCallee(e.Reply.Src)
	if outbound || called {
		return mark
	}
	return 0
}

// PodOf returns the pod's end of an entry: the source, or for a callback the end that replies.
func (c *Marks) PodOf(e *conntrack.Entry) netip.Addr {
	if c.Of(e) != 0 && !c.Get().IsSender(e.Original.Src) {
		return e.Reply.Src
	}
	return e.Original.Src
}

// KnownMark is like Of, but also returns 0 for a value that the agent's rules do not use.
func (c *Marks) KnownMark(e *conntrack.Entry) uint32 {
	if mark := c.Of(e); slices.Contains(c.Get().Values, mark) {
		return mark
	}
	return 0
}

// Forget removes the addresses of the pods that have ended. A sender is removed if ended returns true for it, unless the plan
// selects a new pod with that address. A callee is removed if its address has no pod in owners.
func (c *Marks) Forget(ended func(netip.Addr) bool, owners cluster.Owners, plan cluster.Plan) {
	m := c.Get()
	m.Senders = slices.DeleteFunc(slices.Clone(m.Senders), ended)
	m.Callees = slices.DeleteFunc(slices.Clone(m.Callees), func(addr netip.Addr) bool { return owners.OwnershipEnded(nil, addr) })
	m = m.With(c.Layout, plan, nil) // adds the plan's selected pods back
	c.marked.Store(&m)
}

// HadCallbacks reports whether any route has had callbacks. If so, the inbound connections of pods may have the agent's ct mark
// too.
func (c *Marks) HadCallbacks() bool { return c.called }

// View is a node's part of the cluster state, with its plan: the routes and the pods that they select.
type View struct {
	cluster.Snapshot
	Plan cluster.Plan
	// PodRanges returns the ranges that the node's pods send from.
	PodRanges func() []netip.Prefix
}

// AddView adds the pods and the ct mark values that the view's rules will use. policyRoutes has the mark of each VIP.
func (c *Marks) AddView(v View, policyRoutes []tunnel.PolicyRoute) {
	m := c.Get().With(c.Layout, v.Plan, policyRoutes) // adds the selected pods and the VIPs' marks
	c.called = c.called || hasCallbacks(v.Routes)
	if c.called {
		m.Callees = cluster.SortedAddrs(append(cluster.AddrsOf(v.Pods), m.Callees...))
		m.CalleeRanges = v.PodRanges()
	}
	c.marked.Store(&m)
}

func hasCallbacks(routes []cluster.Route) bool {
	return slices.ContainsFunc(routes, func(r cluster.Route) bool { return len(r.Callbacks) > 0 })
}

// Initialized reports whether Inherit or AddView has been called.
func (c *Marks) Initialized() bool { return c.marked.Load() != nil }

// Inherit initialises the Marks from the first view v, and adds the connections that the previous agent has marked. saved is
// that agent's last view, and previousMarks says which fwmark it gave to each VIP.
//
// A pod that is no longer selected may still have marked connections, and no view says which pods these "former senders" are. So
// Inherit dumps conntrack. A pod is a former sender if it has a connection that has a VIP's ct mark, leaves the cluster, and is
// not masqueraded. If the dump fails, all pods count as senders.
func (c *Marks) Inherit(saved, v View, policyRoutes []tunnel.PolicyRoute, previousMarks tunnel.Marks) error {
	var m steer.Marked
	for _, slot := range previousMarks.Given {
		m.Values = append(m.Values, previousMarks.Value(slot))
	}
	m = m.With(c.Layout, v.Plan, policyRoutes).With(c.Layout, saved.Plan, nil)
	pods := cluster.SortedAddrs(cluster.AddrsOf(slices.Concat(saved.Pods, v.Pods)))
	if c.called = hasCallbacks(saved.Routes); c.called {
		m.Callees = pods
	}
	ranges := v.PodRanges()
	internal := slices.Clone(v.InternalRanges())
	for _, n := range v.Nodes {
		internal = append(internal, n.PodCIDRs...)
	}
	local, _ := check.LocalAddrs() // after an error, more addresses merely count as former senders
	formerSenders := map[netip.Addr]bool{}
	_, err := conntrack.Dump(conntrack.Mark{}, func(e *conntrack.Entry) bool {
		from := e.Original.Src
		hasOurMark := e.Zone == 0 && slices.Contains(m.Values, e.Mark&c.Layout.Mask)
		if !hasOurMark || m.IsSender(from) || formerSenders[from] {
			return false
		}
		leavesCluster := !local[e.Original.Dst] && !isAmong(e.Reply.Src, v.Plan.Peers, internal) && !isAmong(e.Reply.Src, pods, nil)
		isFromPod := func() bool { return !local[from] && isAmong(from, pods, ranges) }
		if leavesCluster && e.Reply.Dst == from && isFromPod() {
			formerSenders[from] = true
		}
		return false
	})
	addedSenders := slices.Collect(maps.Keys(formerSenders))
	if err != nil {
		addedSenders = pods
	}
	m.Senders = cluster.SortedAddrs(slices.Concat(m.Senders, addedSenders))
	c.marked.Store(&m)
	return err
}

func isAmong(addr netip.Addr, sorted []netip.Addr, ranges []netip.Prefix) bool {
	_, is := slices.BinarySearchFunc(sorted, addr, netip.Addr.Compare)
	return is || slices.ContainsFunc(ranges, func(r netip.Prefix) bool { return r.Contains(addr) })
}
