package lastview

import (
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
)

// saved is a Snapshot in the form of the file.
type saved struct {
	Routes []savedRoute
	cluster.Snapshot
}

// savedRoute has the VIPs of a route without a pool in the two fields that every release reads. A pool stays in
// Route.VIPs. A release without pools rejects that field, and so never uses a part of the pool for the whole.
type savedRoute struct {
	cluster.Route
	VIP    netip.Addr `json:",omitzero"`
	Second netip.Addr `json:",omitzero"` // the IPv6 VIP of a route with both families
}

func toSaved(s cluster.Snapshot) saved {
	out := saved{Snapshot: s}
	if !slices.ContainsFunc(s.Routes, func(r cluster.Route) bool { return r.Pooled() }) {
		// Zones change no pod's VIP without a pool, and a release without zones would reject the field.
		out.Nodes = slices.Clone(s.Nodes)
		for i := range out.Nodes {
			out.Nodes[i].Zone = ""
		}
	}
	for _, r := range s.Routes {
		route := savedRoute{Route: r}
		if !r.Pooled() {
			route.VIPs, route.VIP = nil, r.VIP()
			if len(r.VIPs) > 1 {
				route.Second = r.VIPs[1]
			}
		}
		out.Routes = append(out.Routes, route)
	}
	return out
}

func (s saved) snapshot() cluster.Snapshot {
	for _, r := range s.Routes {
		for _, vip := range []netip.Addr{r.VIP, r.Second} {
			if vip.IsValid() {
				r.VIPs = append(r.VIPs, vip)
			}
		}
		s.Snapshot.Routes = append(s.Snapshot.Routes, r.Route)
	}
	return s.Snapshot
}
