// Package holders sends an agent's reports to the holders of its VIPs. The reports list the VIPs in the agent's rules, with
// their blocks (CIDRs of further egress IPs). They also list the node's new pods, the problems of its routes, and the
// connections that the node has lost.
package holders

import (
	"context"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/holderapi"
	"github.com/sallyport/sallyport/internal/inet"
)

// Reporter sends the reports of one node.
type Reporter struct {
	// Client returns a new client for a VIP's holder.
	Client func(vip netip.Addr) *holderapi.Client
	// Plan returns the routes and pods that the agent's rules implement. It is empty while the rules are not in the kernel.
	Plan func() cluster.Plan
	// RulesError returns why an address family's rules do not work, or nil.
	RulesError func(family inet.Family) error
	// Outages returns the node's faults that drop its pods' traffic.
	Outages func() []cluster.Outage
	// Problems returns the node's problems with routes.
	Problems func() []cluster.Problem
	// Routes returns the current routes. Unlike Plan, it has them also after a failed apply, which is when there are problems.
	Routes func() []cluster.PlannedRoute
	Log    *slog.Logger

	failedOver sync.Map // the VIPs that have failed over, and that ReportLost has yet to handle
	tickets    sync.Map // by VIP; see StoreTicket
}

// StoreTicket stores a ticket: a secret value that a VIP's holder has sent to this node's address. The agent presents it to
// prove that it owns that address. The ticket is not verified here, because a forged one only makes one request fail.
func (r *Reporter) StoreTicket(vip netip.Addr, ticket []byte) { r.tickets.Store(vip, ticket) }

// clientWithTicket returns a new client that presents the ticket, and so may list and delete this node's connections at the
// holder. Its first request may fail, if the ticket has not arrived yet.
func (r *Reporter) clientWithTicket(vip netip.Addr) *holderapi.Client {
	holder := r.Client(vip)
	holder.Ticket = func() []byte {
		stored, _ := r.tickets.Load(vip)
		ticket, _ := stored.([]byte)
		return ticket
	}
	return holder
}

// reportEvery is how often a new pod is reported, so that the next holder hears of it after a failover.
const reportEvery = time.Second

// ReportNewPod reports a new pod's addresses to the holders of its VIPs, which have no other source for them yet. It repeats that
// while unconfirmed returns true, which is until the API server shows the addresses. After each round of reports it calls ready,
// which lets the pod start, whether or not the holders have answered. So ready must tolerate several calls. If the pod needs no
// report, ready is not called, and the caller must let the pod start when ReportNewPod returns.
func (r *Reporter) ReportNewPod(ctx context.Context, pod cluster.Arrival, plan func() cluster.Plan, unconfirmed func(cluster.Arrival) bool, ready func()) {
	for ctx.Err() == nil && unconfirmed(pod) {
		round, cancel := context.WithTimeout(ctx, reportEvery)
		r.each(vipsOf(plan(), pod), func(vip netip.Addr, holder *holderapi.Client) {
			if err := holder.ReportPod(round, pod); err != nil {
				r.Log.Debug("the holder has not confirmed a new pod", "vip", vip, "addresses", pod.Addrs, "error", err)
			}
		})
		ready()
		<-round.Done()
		cancel()
	}
}

// vipsOf returns the VIPs that a new pod may use.
func vipsOf(plan cluster.Plan, pod cluster.Arrival) (vips []netip.Addr) {
	for _, p := range plan.Pods {
		if slices.Contains(pod.Addrs, p.Addr) {
			for _, r := range p.Routes {
				vips = append(vips, plan.Routes[r].VIPs...)
			}
		}
	}
	return cluster.SortedAddrs(vips)
}

// each calls all holders at once, so that a silent one delays no other. It waits for all calls.
func (r *Reporter) each(vips []netip.Addr, call func(vip netip.Addr, holder *holderapi.Client)) {
	var calls sync.WaitGroup
	for _, vip := range vips {
		calls.Go(func() {
			holder := r.Client(vip)
			defer holder.Close()
			call(vip, holder)
		})
	}
	calls.Wait()
}
