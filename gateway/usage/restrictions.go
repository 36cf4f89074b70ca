package usage

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/status"
	"github.com/sallyport/sallyport/host/status/conditions"
	"github.com/sallyport/sallyport/host/trace"
	"github.com/sallyport/sallyport/internal/netfilter/nft"
	"github.com/sallyport/sallyport/snat"
)

// A restriction rejects or rate-limits the new connections of a pod that has reached its route's limit, or of a namespace that
// nears its share of source ports or conntrack entries. This file reports the restrictions: in the log, Events, status and
// trace. The Census periodically counts the connections in conntrack, and each count yields the current restrictions.

// repeatEventAfter is the least time between two Events about one restriction, which may come and go every second.
const repeatEventAfter = 10 * time.Minute

// restrictions returns the restrictions that affect a VIP which this gateway holds: those that reject all new connections, and
// those that only limit their rate.
func (c *Census) restrictions() (rejecting, rateLimiting []snat.Restriction) {
	all := c.tenants.countResult().restrictions
	if len(all) == 0 {
		return nil, nil
	}
	held := c.env.Held()
	// served says of each route whether this gateway holds one of its VIPs. A namespace's restriction has the route "".
	served := map[string]bool{"": len(held) > 0}
	for _, route := range c.env.Plan().Routes {
		served[route.Name] = slices.ContainsFunc(route.VIPs, func(vip netip.Addr) bool { return held[vip] })
	}
	for _, one := range all {
		// Resource.VIP is the egress IP whose ports run short, if any. Blocks.VIP maps it to the VIP that it moves with.
		switch vip := c.env.Blocks.VIP(one.Resource.VIP); {
		case !served[one.Route] || (vip.IsValid() && !held[vip]):
		case one.PerSecond == 0:
			rejecting = append(rejecting, one)
		case !nft.LacksRates(): // the kernel can enforce a rate
			rateLimiting = append(rateLimiting, one)
		}
	}
	return rejecting, rateLimiting
}

// reportRestrictions logs the new restrictions, and records an Event on their pods. The census calls it after each count.
func (c *Census) reportRestrictions() {
	maps.DeleteFunc(c.reportedAt, func(_ snat.Restriction, at time.Time) bool { return time.Since(at) > repeatEventAfter })
	rejecting, _ := c.restrictions()
	for _, one := range rejecting {
		if _, told := c.reportedAt[one.Scope()]; told { // Scope drops the fields that only describe it
			continue
		}
		c.reportedAt[one.Scope()] = time.Now()
		p := one.Problem()
		c.env.Log.Warn("rejecting new connections", "object", p.Object, "reason", p.Reason, "message", p.Message)
		if c.cfg.Tell != nil { // Tell records Kubernetes Events
			pod := conditions.Object{Kind: "Pod", Namespace: one.Pod.Namespace, Name: one.Pod.Name, UID: one.Pod.UID}
			c.cfg.Tell([]conditions.Event{{Object: pod, Warning: true, Reason: string(p.Reason), Action: "Reject", Note: p.String()}})
		}
	}
}

// restrictionProblems reports whose connections are rejected, and the limits that this kernel cannot enforce.
func (c *Census) restrictionProblems() (problems []cluster.Problem) {
	rejecting, _ := c.restrictions()
	for _, one := range rejecting {
		problems = append(problems, one.Problem())
	}
	for _, route := range c.env.Plan().Routes {
		if route.HasBandwidth() && nft.LacksRates() {
			problems = append(problems, cluster.BandwidthNotEnforced.OnField(cluster.KindRoute.Named(route.Name),
				"spec.limits.bandwidth", fmt.Sprintf(
					"the gateway on %s does not enforce the limit: use a kernel with CONFIG_NFT_LIMIT", c.env.Node)))
		}
	}
	return problems
}

// describeUsage adds to a status who uses the VIPs.
func (c *Census) describeUsage(s *status.Status, plan cluster.Plan) {
	c.describe(s.VIPs, s.Routes, plan.Routes)
	s.Notes = append(s.Notes, c.notes(plan.Routes)...)
	last := c.tenants.countResult()
	s.Namespaces = last.namespaces
	s.TopPods = last.pods
	_, dropping := c.checkBandwidthDrops()
	s.Notes = append(s.Notes, dropping...)
	_, rateLimiting := c.restrictions()
	for _, one := range rateLimiting {
		s.Notes = append(s.Notes, one.Problem())
	}
}

// traceLimits adds to a trace the restrictions that would reject the packet, and the limits of its route.
func (c *Census) traceLimits(out *trace.Gateway, packet cluster.Packet, vip netip.Addr) {
	plan := c.env.Plan()
	// ports stands for the source ports that the packet competes for: those from its egress IP to its destination. The egress IP
	// is out.View.Source if that is set, and otherwise the VIP.
	ports := snat.Resource{
		VIP: cmp.Or(out.View.Source, vip),
		To:  snat.Destination{Addr: packet.Dst, Port: packet.Port, Protocol: uint8(packet.Protocol)},
	}
	rejecting, _ := c.restrictions()
	for _, one := range rejecting {
		if one.Covers(out.View.Namespace, out.View.Name, out.View.Route, ports) {
			out.Rejections = append(out.Rejections, one.Problem().String())
		}
	}
	if i := slices.IndexFunc(plan.Routes, func(route cluster.PlannedRoute) bool { return route.Name == out.View.Route }); i >= 0 {
		out.Limits = plan.Routes[i].Limits
	}
}
