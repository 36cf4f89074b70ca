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

// Limits returns the restrictions of the pods that have reached a route's connectionsPerPod. room is the smallest number of new
// connections with which another pod could reach its limit, and so says when to count again.
func (u Usage) Limits(plan cluster.Plan) (all []Restriction, room int) {
	room = math.MaxInt
	limited := map[uint16]Restriction{}
	for _, r := range plan.Routes {
		if limit := r.Limits.ConnectionsPerPod; limit > 0 && r.Pods > 0 {
			limited[r.ID] = Restriction{Route: r.Name, Size: limit}
			room = min(room, limit)
		}
	}
	if len(limited) == 0 {
		return nil, room
	}
	entries, connecting := map[Restriction]int{}, map[Restriction]int{}
	u.each(plan, func(pod Pod, c Connection, n int) {
		if r, has := limited[c.Route]; has && !c.Closed && !c.Brief && !c.To.isICMP() && pod != (Pod{}) {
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
			room = min(room, max(0, r.Size-n)) // an answer opens a connection without a new entry
			continue
		}
		r.PodHolds = open
		all = append(all, r)
	}
	slices.SortFunc(all, Restriction.compare)
	return all, room
}

func (d Destination) isICMP() bool { return d.Protocol == 1 || d.Protocol == 58 }

// bandwidthChains returns the chains that drop the packets above the routes' bandwidths, or none if no route has one. Each route
// and VIP has its own chain, because a rule's token bucket is refilled when its chain is rewritten.
func bandwidthChains(cfg Config, plan cluster.Plan, marks map[netip.Addr]uint32) (chains []nf.Chain) {
	routes := nf.GotoByConnMark{Mask: RouteMask | cfg.Tunnel.Marks.Mask, To: map[uint32]string{}}
	for _, r := range plan.Routes {
		for _, vip := range r.VIPs {
			if r.Limits.Megabits == 0 || marks[vip] == 0 || cfg.WithoutRates {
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
	return append(chains, nf.Chain{Name: "bandwidth", Hook: nf.ForwardMangle, Early: true, Rules: []nf.Rule{{Match: nf.Match{Zone: cfg.Zone}, Action: routes}}})
}
