package leaks

import (
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/internal/cidrs"
)

// An unsteered connection is a "suspect" if one of its pod's routes matches it. A "search" collects the suspects from conntrack,
// and passes them to Judge. Judge gives each a cause, which decides whether it is reported and ended.

// Connection is a connection that is not steered.
type Connection struct {
	ID       uint64 // differs from that of an earlier connection with the same ports
	Pod      netip.Addr
	Protocol cluster.Protocol
	// Dialled is the destination before DNAT, and To the one after it.
	Dialled, To netip.AddrPort
	// Source is the address after SNAT. If it is not known, the connection is never reported.
	Source   netip.Addr
	Open     bool
	Answered bool
	// DNATed means that netfilter has translated the destination. IPVS does not use netfilter's NAT.
	DNATed bool
}

// cause says why a connection is not steered.
type cause int

const (
	harmless      cause = iota // it never went to a partner
	predatesRoute              // it was found in a grace period, or the route does not fail closed
	toOtherSite                // it goes to another site at a hostname's address: see othersites.go
	beganInGap                 // it began while the route applied, so the rules have missed it
	ipvs                       // it goes through an IPVS Service
	clusterIP                  // the route lists a Service's address, but routes match only after DNAT has replaced it
	toVIPBlock                 // a real host is inside a VIP's block (a CIDR of further egress IPs), which no route matches
)

// verdict is what a connection got when a search first found it. Later searches keep it.
type verdict struct {
	cause      cause
	to         netip.Addr // only for toOtherSite
	grace      period
	last       time.Time // when a search last found the connection
	failedOpen bool      // its route did at that time
	counted    bool      // the connection was reported, and is counted in Detector.total
}

// verdictLasts is how long a verdict is kept after its connection was last seen, because a dump can miss an entry.
const verdictLasts = time.Minute

// Suspects returns a function that reports whether a connection may be a leak, now or once the partner has answered it.
func (d *Detector) Suspects() func(Connection) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	routes := d.routes
	return func(c Connection) bool {
		c.Answered = true
		_, _, matched := routes().lookUp(c)
		return matched
	}
}

// Judge updates the reports, and returns the IDs of the suspects to end. It deletes the grace periods that were over when the
// search began. isLocal tests for the node's own addresses, which include those of IPVS Services.
func (d *Detector) Judge(suspects []Connection, isLocal func(netip.Addr) bool, began time.Time) map[uint64]bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	end, sparedSites := map[uint64]bool{}, d.otherSiteAddrs()
	for _, c := range suspects {
		dest, byService, matched := d.routes().lookUp(c)
		if !matched {
			continue
		}
		route := &d.view.Plan.Routes[dest.route]
		v, known := d.verdicts[c.ID]
		if !known {
			v = d.firstVerdict(c, route, byService, isLocal, began)
		}
		// The pod or its route has changed since, and may now have this site as a partner.
		if grace := d.grace.of(c); v.cause == toOtherSite && !grace.end.IsZero() && !grace.silent {
			v = verdict{cause: predatesRoute, grace: period{end: grace.end, silent: true}}
		}
		if v.failedOpen && !route.FailOpen {
			v.grace = d.grace.of(c)
		}
		v.failedOpen = route.FailOpen
		v.last = began
		if !began.Before(v.grace.end) {
			// Without the rules, the pod's next connection would not be steered either.
			beganWithoutRules := v.cause == beganInGap || v.cause == predatesRoute
			rulesCoverTheNext := beganWithoutRules || v.cause == toVIPBlock
			end[c.ID] = d.applied && !route.FailOpen && rulesCoverTheNext
			if d.isReported(c, v) {
				d.report(d.pods[c.Pod], route, c, v, end[c.ID])
				v.counted = true
			}
		}
		d.verdicts[c.ID] = v
	}
	clear(d.newPods)
	d.sites.searched(began)
	maps.DeleteFunc(d.verdicts, func(_ uint64, v verdict) bool { return began.Sub(v.last) > verdictLasts })
	d.rulesSpareTooMuch = d.grace.deleteOver(began) || d.rulesSpareTooMuch || !slices.Equal(sparedSites, d.otherSiteAddrs())
	maps.DeleteFunc(d.reports, func(_ podID, r *Report) bool { return began.After(r.expires) })
	return end
}

// firstVerdict finds out why a suspect is not steered. byService means that its route lists a Service's address, and so matches
// only before DNAT. Each comment in the switch is about the case below it.
func (d *Detector) firstVerdict(c Connection, route *cluster.PlannedRoute, byService bool, isLocal func(netip.Addr) bool, now time.Time) verdict {
	grace := d.grace.of(c)
	switch to := c.To.Addr(); {
	case !isLocal(to) && d.onlyBlockExcludes(to):
		return verdict{cause: toVIPBlock, grace: grace}
	case isLocal(to) || !to.IsGlobalUnicast():
		return verdict{cause: harmless}
	// The routes exclude the cluster's own addresses, but a match before DNAT or inside a block has not tested for them.
	case (byService || d.routes().inBlock(to)) && d.view.IsInternalFunc()(to):
		return verdict{cause: harmless}
	// DNAT into one of the host's container networks leads to a published port of a local container.
	case c.DNATed && cidrs.Contain(d.view.Networks, to):
		return verdict{cause: harmless}
	// The route may list a Service's address outside the ClusterIP range, such as a LoadBalancer IP. The rules neither steer nor
	// reject that. Inside the range they reject new connections, so an open one is judged by the later cases.
	case byService && !d.view.MayBeClusterIP(c.Dialled.Addr()):
		return verdict{cause: clusterIP}
	// IPVS makes a Service's address a local one, and forwards without netfilter's DNAT.
	case isLocal(c.Dialled.Addr()) && !c.DNATed:
		return verdict{cause: ipvs}
	case grace.silent && d.sites.has(c):
		return verdict{cause: toOtherSite, to: to}
	case !grace.end.IsZero():
		return verdict{cause: predatesRoute, grace: grace}
	// No period covers a listed Service's endpoint, or a connection that a route which fails open has let pass.
	case byService || route.FailOpen:
		return verdict{cause: predatesRoute, grace: period{end: now.Add(Grace)}}
	}
	return verdict{cause: beganInGap}
}

// onlyBlockExcludes reports whether the address is excluded from the routes only because it is in a VIP's block. It is false if
// the address is in another of the cluster's own CIDRs too.
func (d *Detector) onlyBlockExcludes(addr netip.Addr) bool {
	blocks := d.view.Plan.Blocks
	internal := func(p netip.Prefix) bool { return p.Contains(addr) && p != blocks[blocks.VIP(addr)] }
	isInBlock := d.routes().inBlock(addr) && !cidrs.Contain(d.view.NotInBlocks, addr)
	return isInBlock && !slices.ContainsFunc(d.view.InternalRanges(), internal)
}

// isReported reports whether the connection counts as a leak that the operator is told of.
func (d *Detector) isReported(c Connection, v verdict) bool {
	isNoLeak := v.cause == harmless || v.cause == toOtherSite
	switch {
	case isNoLeak || v.grace.silent || !c.Source.IsValid():
		return false
	// The entry may be of the address's previous pod. That pod's sockets have closed, so an open TCP entry must be the new pod's.
	// Other protocols do not show a close.
	case d.newPods[c.Pod]:
		return c.Open && c.Protocol == cluster.TCP
	case v.cause == predatesRoute:
		return c.Open
	}
	return true
}
