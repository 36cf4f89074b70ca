// Package hostcheck reports the settings of a gateway's host that drop a VIP's packets. They belong to the host, so the
// gateway does not change them.
package hostcheck

import (
	"maps"
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/gateway/part"
	"github.com/sallyport/sallyport/host/check"
	"github.com/sallyport/sallyport/host/status"
	"github.com/sallyport/sallyport/host/trace"
	"github.com/sallyport/sallyport/vip"
)

// New returns the checks as a part (a feature) of the gateway. They cover rp_filter, arp_ignore, forwarding, and the general
// checks of check.Obstacles. egressMark returns the fwmark with which a VIP's packets to partners are routed.
func New(env part.Env, egressMark func(vip netip.Addr) uint32) part.Part {
	// rpFilter includes podRouteProblems, because the reverse-path filter also drops the packets of a pod without a kernel route.
	rpFilter := func() []cluster.Problem {
		plan, vips := env.Plan(), env.Owner.VIPs()
		maps.DeleteFunc(vips, func(_ string, v vip.VIP) bool { return env.Owner.ExcludedByNodeSelector(v.Addr) })
		return append(rpFilterProblems(env, vips, plan), podRouteProblems(env, env.Owner.Holdable(), plan, egressMark)...)
	}
	// A nearly full conntrack table is always reported. But the gateway gives up its VIPs for that reason only once the kernel
	// has dropped packets.
	conntrackTable := &fullTable{drops: conntrack.Drops}
	obstacles := func() []cluster.Problem { return conntrackTable.ignoreUnlessDropping(check.Obstacles("gateway", nil)) }
	arpIgnored := func() []cluster.Problem { return arpIgnoreProblems(env) }
	forwarding := func() []cluster.Problem {
		return forwardingProblems(env.Owner.Holdable(), env.NodeIP, env.Owner.Interfaces())
	}
	return part.Part{
		HealthChecks: []status.ProblemSource{rpFilter, obstacles, arpIgnored, forwarding},
		// watched has the latest problems from the health checks of all parts.
		Outages: func(watched []cluster.Problem) []cluster.Outage {
			return rpFilterOutages(env, env.Owner.Holdable(), env.Plan(), watched)
		},
		Trace: func(out *trace.Gateway, _ cluster.Packet, _ netip.Addr) {
			if !out.View.Addr.IsValid() { // the traced pod has no address
				return
			}
			for _, p := range slices.Concat(rpFilter(), arpIgnored(), forwarding(), obstacles()) {
				out.Settings = append(out.Settings, p.Object.String()+" "+p.Message)
			}
		},
	}
}
