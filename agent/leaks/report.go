package leaks

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/sallyport/sallyport/cluster"
)

const (
	// reportKeptFor is how long a leak is reported after its last connection, so that an alert's reader still finds it.
	reportKeptFor = 10 * time.Minute
	// maxReports is the maximum number of pods in the status and the metrics.
	maxReports = 256
)

// Report names a pod whose connections have bypassed the VIP (leaked). Destination and Source are those of one such connection,
// the example.
type Report struct {
	Namespace, Name, UID string
	Route                string
	Destination          netip.AddrPort
	Source               netip.Addr
	Message              string

	exampleID uint64    // the example's Connection.ID
	advice    string    // the last part of Message: the cause and the fix
	lastSeen  time.Time // when a search of conntrack last found the example
	expires   time.Time
	announced bool // NewReports has returned it
}

// Problem returns the report as a problem of its pod.
func (r Report) Problem() cluster.Problem {
	return cluster.ConnectionBypassedVIP.On(cluster.KindPod.Named(r.Namespace+"/"+r.Name), r.Message)
}

// report counts a leaked connection, and creates or extends its pod's Report. v.cause is why the connection has leaked, and
// v.last is when it was last seen. v.counted means that an earlier call has counted it.
func (d *Detector) report(pod podID, route *cluster.PlannedRoute, c Connection, v verdict, agentEndsIt bool) {
	if !v.counted {
		d.total++
	}
	advice := describeCause(v.cause, agentEndsIt, route.FailOpen)
	r := d.reports[pod]
	if r == nil && len(d.reports) >= maxReports {
		return
	}
	// A report keeps its example, so that a pod with many connections gets one Event and one metric series. A new report replaces
	// it only if the advice for the example has changed, or if the example has not been seen for a minute (verdictLasts).
	hasNewAdvice := func() bool { return r.exampleID == c.ID && r.advice != advice }
	if r == nil || hasNewAdvice() || v.last.Sub(r.lastSeen) > verdictLasts {
		r = &Report{
			Namespace: pod.namespace, Name: pod.name, UID: pod.uid, Route: route.Name,
			Destination: c.To, Source: c.Source, exampleID: c.ID, advice: advice,
			Message: fmt.Sprintf("a connection to %s %s had the source %s instead of a VIP of EgressRoute %s: %s",
				c.To, c.Protocol, c.Source, route.Name, advice),
		}
		d.reports[pod] = r
	}
	if r.Destination == c.To && r.advice == advice {
		r.lastSeen = v.last
	}
	expires := v.last.Add(reportKeptFor)
	if v.cause == predatesRoute && !agentEndsIt {
		expires = v.last // the connection is merely older than its route, so the report ends with it
	}
	if expires.After(r.expires) {
		r.expires = expires
	}
}

// describeCause returns the advice of a Report. A connection is "steered" if the node's rules send it through the VIP.
func describeCause(c cause, agentEndsIt, failOpen bool) string {
	switch {
	case c == toVIPBlock:
		return "no route matches a host inside a block of egress IPs: narrow the block, or add the host to the route's except"
	case agentEndsIt:
		return "it began while the pod was not steered, and the agent has ended it; check whether the partner rejected requests"
	// The connection began while the route applied (beganInGap), or it is older than a route that fails closed. The agent ends such
	// a connection whenever its rules are in the kernel. It does not end this one, so the rules are missing.
	case c == beganInGap || (c == predatesRoute && !failOpen):
		return "the agent cannot apply its rules: see the node's other problems"
	case c == ipvs:
		return "connections through an IPVS Service are not steered: connect to the partner's own address"
	case c == clusterIP:
		return "routes match after Service DNAT: list the addresses of the Service's endpoints in the route"
	}
	return "it began before the route applied to it, and is still open: make the application reconnect, or restart the pod"
}

// Reports returns the current reports sorted by pod, and the number of connections that were ever reported.
func (d *Detector) Reports() (all []Report, total uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, r := range d.reports {
		all = append(all, *r)
	}
	slices.SortFunc(all, func(a, b Report) int {
		return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name), b.lastSeen.Compare(a.lastSeen))
	})
	// Keep only the newest report of each name, because a StatefulSet's next pod has the same name.
	return slices.CompactFunc(all, func(a, b Report) bool { return a.Namespace == b.Namespace && a.Name == b.Name }), d.total
}

// NewReports returns the reports that it has not returned before.
func (d *Detector) NewReports() (news []Report) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, r := range d.reports {
		if !r.announced {
			r.announced = true
			news = append(news, *r)
		}
	}
	return news
}
