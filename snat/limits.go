package snat

import (
	"fmt"
	"math"
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// This file enforces an EgressRoute's spec.limits: the open connections of each pod, and the bandwidth.

// Counters of the packets that exceed a route's limits.
const (
	LimitBandwidth   = "limit_bandwidth"
	LimitConnections = "limit_connections"
)

// ExcessCounter returns the name of the counter that has one route's part of LimitBandwidth.
func ExcessCounter(id uint16) string { return fmt.Sprint("excess_", id) }

// Limits enforces connectionsPerPod. u is a count of the gateway's connections. For each pod that has reached a route's limit,
// Limits returns a Restriction, which rejects the pod's new connections on that route.
//
// The caller must count again after untilRecount new connections, because another pod could then have reached its limit. With a
// limit of 100, and 70 connections of the busiest unrestricted pod, that is after 30.
func (u Usage) Limits(plan cluster.Plan) (all []Restriction, untilRecount int) {
	untilRecount = math.MaxInt
	limitOfRoute := map[uint16]Restriction{} // by route ID; Size is the limit
	for _, r := range plan.Routes {
		if limit := r.Limits.ConnectionsPerPod; limit > 0 && r.Pods > 0 {
			limitOfRoute[r.ID] = Restriction{Route: r.Name, Size: limit}
			untilRecount = min(untilRecount, limit)
		}
	}
	if len(limitOfRoute) == 0 {
		return nil, untilRecount
	}
	// Count the conntrack entries by route and pod. The key is the Restriction that the pod would get. connecting counts only the
	// TCP connections that have no answer yet, which do not count as open.
	entries, connecting := map[Restriction]int{}, map[Restriction]int{}
	u.each(plan, func(pod Pod, c Connection, n int) {
		// A Brief flow, such as a DNS lookup, does not count, because its conntrack entry outlives its socket.
		counts := !c.Closed && !c.Brief && !c.To.isICMP()
		if r, has := limitOfRoute[c.Route]; has && counts && pod != (Pod{}) {
			r.Pod = pod
			entries[r] += n
			if c.Connecting {
				connecting[r] += n
			}
		}
	})
	for r, n := range entries {
		open := n - connecting[r]
		if open < r.Size {
			untilRecount = min(untilRecount, max(0, r.Size-n)) // n, not open: a connecting entry opens as soon as it is answered
			continue
		}
		r.PodHolds = open // the pod's open connections on the route
		all = append(all, r)
	}
	slices.SortFunc(all, Restriction.compare)
	return all, untilRecount
}

func (d Destination) isICMP() bool { return d.Protocol == 1 || d.Protocol == 58 }

// bandwidthChains returns the chains that drop the packets above the routes' bandwidths, or none if no route has one. marks has
// each VIP's ct mark.
//
// Each pair of a route and a VIP gets its own chain, with a token bucket for each direction. Rewriting a chain refills its
// buckets, so in a shared chain, a change of one route would refill those of the others.
func bandwidthChains(cfg Config, plan cluster.Plan, marks map[netip.Addr]uint32) (chains []nf.Chain) {
	routes := nf.GotoByConnMark{Mask: RouteMask | cfg.Tunnel.Marks.Mask, To: map[uint32]string{}}
	for _, r := range plan.Routes {
		for _, vip := range r.VIPs {
			if r.Limits.Megabits == 0 || marks[vip] == 0 || cfg.WithoutRates { // WithoutRates: the kernel lacks rate limits
				continue
			}
			name := fmt.Sprintf("bandwidth-%d-%s", r.ID, vip)
			routes.To[WithRoute(marks[vip], r.ID)] = name
			rate := nf.Rate{PerSecond: uint64(r.Limits.Megabits) * 1e6 / 8, Bytes: true}
			chains = append(chains, nf.Chain{Name: name, Rules: []nf.Rule{
				{Match: nf.Match{In: cfg.Tunnel.Device, Above: rate}, Count: ExcessCounter(r.ID), Action: nf.Goto{Chain: "excess"}},
				{Match: nf.Match{NotIn: cfg.Tunnel.Device, Above: rate}, Count: ExcessCounter(r.ID), Action: nf.Goto{Chain: "excess"}},
			}})
		}
	}
	if len(chains) == 0 {
		return nil
	}
	chains = append(chains, nf.Chain{Name: "excess", Rules: []nf.Rule{{Count: LimitBandwidth, Action: nf.Drop{}}}})
	return append(chains, nf.Chain{
		Name: "bandwidth", Hook: nf.ForwardMangle, Early: true,
		Rules: []nf.Rule{{Match: nf.Match{Zone: cfg.Zone}, Action: routes}},
	})
}
