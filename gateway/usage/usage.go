package usage

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/netip"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/gateway/part"
	"github.com/sallyport/sallyport/host/status"
	"github.com/sallyport/sallyport/host/status/conditions"
	"github.com/sallyport/sallyport/host/task"
	"github.com/sallyport/sallyport/internal/boottime"
	"github.com/sallyport/sallyport/internal/netfilter"
	"github.com/sallyport/sallyport/internal/netfilter/nft"
	"github.com/sallyport/sallyport/internal/priority"
	"github.com/sallyport/sallyport/internal/reconcile"
	"github.com/sallyport/sallyport/snat"
)

const (
	// countEvery is the regular interval between two counts of the connections. A count may come later if few new connections
	// have begun.
	countEvery = 15 * time.Second
	// holderChangeDuration is how long a change of holder lasts, including the takeover of connections.
	holderChangeDuration = time.Second
	// destinationsPerVIP is how many destinations are reported for each VIP: those that use the most source ports.
	destinationsPerVIP = 10
)

// Config of a Census.
type Config struct {
	// FairShares limits each namespace to a fair share of source ports and conntrack entries.
	FairShares bool
	Counters   func(context.Context) (map[string]netfilter.Counts, error) // reads the gateway's nftables counters
	// Changes, if not nil, returns a number that grows whenever an entry is replicated or deleted.
	Changes func() uint64
	// These two are called after each regular count (see Census). OnPartnersInUse gets the partners' addresses that have
	// connections. OnEgressIPsInUse gets the egress IPs that have connections. It is called only if some VIP has a block, a CIDR
	// of further egress IPs that moves with it.
	OnPartnersInUse  func(map[netip.Addr]bool)
	OnEgressIPsInUse func([]netip.Addr)
	Tell             func([]conditions.Event) // records Kubernetes Events; may be nil
}

// Census periodically dumps conntrack, and counts the connections and source ports of each VIP. It does so on standbys too, from
// the replicated entries, so that a forecast of port exhaustion survives a failover.
//
// A regular count comes every countEvery. An early count comes in between if a pod or a namespace may be near a limit. Each count
// updates the restrictions: the nftables rules that reject or rate-limit the new connections of such a pod or namespace. Only
// regular counts also feed the forecasts and find silent partners, because both need even intervals.
type Census struct {
	env     part.Env
	cfg     Config
	anchors conntrack.Anchors // maps a private address that a cloud NATs to a VIP back to that VIP

	bandwidth bandwidthDrops // finds the routes that exceed their bandwidth limit
	// reportedAt has the time of the last Event about each restricted pod or namespace. Only the goroutine that counts uses the
	// map.
	reportedAt map[snat.Restriction]time.Time
	tenants    tenants // decides the restrictions
	// nextRegularAt is when the next regular count is due, in CLOCK_BOOTTIME.
	nextRegularAt time.Duration
	// A count also extends the timeouts of idle conntrack entries, so that they do not expire early (see conntrack.Refresh).
	// refreshed is when that last happened. nextRefresh is when it must happen again, and is zero until the first count.
	refreshed, nextRefresh time.Duration
	// idleTally is the result of the last dump of a large table, for as long as no entry changes. Otherwise it is nil.
	idleTally *tally

	mu          sync.Mutex
	trend       snat.Trend                     // forecasts when source ports run out
	connections map[netip.Addr]int             // by VIP
	ports       map[netip.Addr][]snat.Forecast // by VIP, for its fullest destinations
	routes      map[uint16]routeUse            // by the route's ID
	silent      map[partner]silence            // the partners that answer no TCP connection
	crowded     []snat.Crowded                 // the destinations for which source ports run short
}

// partner is a destination that a route's pods connect to through a VIP.
type partner struct {
	route uint16
	vip   netip.Addr
	to    snat.Destination
}

// silence describes a partner that does not answer.
type silence struct {
	attempts     int        // TCP connections, none of which was answered
	silentBefore bool       // also silent at the previous count; a single count may catch a handshake in progress
	dialled      netip.Addr // its address before any DNAT of this host
}

// routeUse is what the connections of one route use.
type routeUse struct {
	connections int
	fullest     *snat.PortUse // of the destination that is closest to running out of source ports; nil if none is in use
}

// New returns a Census that has not counted yet.
func New(env part.Env, cfg Config) *Census {
	return &Census{
		env: env, cfg: cfg, anchors: conntrack.AnchorsOf(env.PolicyRoutes), reportedAt: map[snat.Restriction]time.Time{},
		tenants: tenants{fair: cfg.FairShares, wake: reconcile.NewSignal()},
	}
}

// Part returns what the census adds to the gateway.
func (c *Census) Part() part.Part {
	return part.Part{
		Tasks:        []task.Task{{Name: "census", Priority: priority.Ordinary, Run: task.Infallible(c.run)}},
		Problems:     []status.ProblemSource{c.restrictionProblems},
		HealthChecks: []status.ProblemSource{c.bandwidthProblems},
		Describe:     c.describeUsage,
		Trace:        c.traceLimits,
	}
}

// Learn tells the census the routes and pods of a new plan.
func (c *Census) Learn(plan cluster.Plan) { c.tenants.learn(plan) }

// Restrict copies the restrictions and the crowded destinations of the last count into cfg, from which the gateway builds its
// nftables rules.
func (c *Census) Restrict(cfg *snat.Config, plan cluster.Plan) {
	last := c.tenants.countResult()
	cfg.Crowded = c.crowdedDestinations()
	cfg.Restrictions = last.restrictions
	cfg.EverRestricted = last.everRestricted
	// If the rules need rate limits and the kernel lacks them, leave them out. It would otherwise reject the whole table.
	needsRates := last.everRestricted || slices.ContainsFunc(plan.Routes, cluster.PlannedRoute.HasBandwidth)
	cfg.WithoutRates = needsRates && nft.LacksRates()
}

// run counts until the context ends.
func (c *Census) run(ctx context.Context) {
	runtime.LockOSThread() // for priority.ThreadTime
	defer runtime.UnlockOSThread()
	defer c.refreshAtExit()
	for ctx.Err() == nil && reconcile.Pause(ctx, c.holderChangeLeft(boottime.Now())) {
		entries, _ := conntrackCount() // count reports the error
		before := priority.ThreadTime()
		if err := c.count(ctx, boottime.Now()); err != nil {
			c.env.Log.Warn("cannot count conntrack entries", "error", err)
			reconcile.Pause(ctx, countEvery)
			continue
		}
		c.awaitNextCount(ctx, priority.ThreadTime()-before, entries)
	}
}

// awaitNextCount waits until the next count is due. That is sooner than countEvery if a limit is near, and later if counting is
// expensive and few connections begin. cost is the CPU time of the last count, and entries is the size of the conntrack table
// when that count began.
func (c *Census) awaitNextCount(ctx context.Context, cost time.Duration, entries int) {
	began := boottime.Now()
	entriesAdded := 0
	// A regular count is put off only if it is expensive and the gateway is quiet: fewer than maxQuietConnections have begun.
	// maxNewConnections returns an upper bound for that number, from the routes' packet counters. If counting is cheap, it skips
	// the counters and always reports a busy gateway.
	maxNewConnections := func() int { return maxQuietConnections }
	if quietCPUFactor*cost > countEvery {
		maxNewConnections = c.packetsFromNow(ctx)
	}
	nextReviewAt := c.nextRegularAt // when to decide whether the regular count can wait
	// Poll the size of the conntrack table, faster while it is growing.
	for growing := true; ; {
		select {
		case <-ctx.Done():
			return
		case <-c.tenants.wake: // the namespaces or their limits have changed
		case <-time.After(min(c.tenants.pollInterval(growing), min(nextReviewAt, c.nextRefresh)-boottime.Now())):
		}
		if now, err := conntrackCount(); err == nil {
			// A shrinking table does not reduce entriesAdded: one namespace may near its limit while another's entries end.
			entriesAdded += max(0, now-entries)
			growing = now > entries
			entries = now
		}
		now := boottime.Now()
		if now >= nextReviewAt {
			// countDelay is how long the count may be put off. It is 0 if the gateway is busy or a limit is near.
			nextReviewAt = min(now+countEvery, began+c.tenants.countResult().countDelay(cost, max(entriesAdded, maxNewConnections())))
		}
		// Count now in any of these cases:
		//   - The regular count can wait no longer, or the entries' timeouts must be refreshed.
		//   - The regular count is overdue, and this gateway has got a VIP meanwhile. As a standby it saw no packets, so it may
		//     have taken a busy VIP for a quiet one.
		//   - An early count is due.
		hasNewVIP := func() bool { return now >= c.nextRegularAt && c.gotVIPSince(began) }
		if now >= min(nextReviewAt, c.nextRefresh) || hasNewVIP() || c.tenants.countIsDue(cost, now-began, entriesAdded) {
			return
		}
	}
}

// holderChangeLeft returns how long to wait until no change of holder is in progress. A dump of conntrack delays packets, and
// must not slow down a failover.
func (c *Census) holderChangeLeft(now time.Duration) (wait time.Duration) {
	for _, s := range c.env.States() {
		wait = max(wait, s.Since+holderChangeDuration-now)
	}
	return wait
}

// count counts the connections, and updates the restrictions. If a regular count is due, it also updates the figures for the
// status.
func (c *Census) count(ctx context.Context, now time.Duration) error {
	t, err := c.currentTally(ctx, now)
	if err != nil {
		return err
	}
	usage, ports := t.usage, t.ports
	table, err := readConntrack()
	if err != nil {
		c.env.Log.Warn("cannot read the size of the conntrack table: it has no fair shares", "error", err)
		table.Max = 0
	}
	// SNAT moves some new connections to a crowded destination into the source ports below the NodePorts (see snat.Crowded). A
	// namespace that hogs ports must be rate-limited before it can take those too, so the restrictions are updated first.
	restrictionsChanged := c.tenants.evaluate(c.env.SNAT, usage, table)
	if crowded := c.setCrowded(ports.Crowded()); crowded || restrictionsChanged {
		c.env.Reapply()
	}
	c.reportRestrictions()
	if now < c.nextRegularAt {
		return nil
	}
	c.nextRegularAt = now + countEvery
	connections, connectionsTo := map[netip.Addr]int{}, maps.Clone(t.callbacks)
	unanswered := map[partner]int{} // only TCP
	for conn, n := range usage {
		f := partner{conn.Route, conn.VIP, conn.To}
		connectionsTo[f] += n
		if conn.Connecting {
			unanswered[f] += n
		}
	}
	for f, n := range connectionsTo {
		connections[c.env.Blocks.VIP(f.vip)] += n
	}
	uses := map[netip.Addr][]snat.PortUse{}
	for vip := range connections {
		uses[vip] = ports.WorstIn(vip, c.env.Blocks[vip], destinationsPerVIP)
	}
	routes, used := map[uint16]routeUse{}, map[netip.Addr]bool{}
	for f, n := range connectionsTo {
		used[f.to.Addr] = true
		r := routes[f.route]
		r.connections += n
		// Compare orders the fuller destination first.
		if use, some := ports.Towards(f.vip, f.to); some && (r.fullest == nil || use.Compare(*r.fullest) < 0) {
			r.fullest = &use
		}
		routes[f.route] = r
	}
	c.cfg.OnPartnersInUse(used)
	if len(c.env.Blocks) > 0 {
		c.cfg.OnEgressIPsInUse(usage.Sources())
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	silent := map[partner]silence{}
	for f, n := range connectionsTo {
		if unanswered[f] == n { // only TCP, because datagrams may want no answer
			_, before := c.silent[f]
			silent[f] = silence{attempts: n, silentBefore: before, dialled: cmp.Or(t.dialled[f.to], f.to.Addr)}
		}
	}
	c.connections, c.routes, c.ports, c.silent = connections, routes, c.trend.Note(now, uses), silent
	return nil
}

func (c *Census) setCrowded(crowded []snat.Crowded) (changed bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	changed = !slices.Equal(c.crowded, crowded)
	c.crowded = crowded
	return changed
}

// crowdedDestinations returns the destinations for which source ports were running short at the last count.
func (c *Census) crowdedDestinations() []snat.Crowded {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.crowded
}

// notes returns a note for each route with partners that answer none of their connections. It names the partner with the most
// connections.
func (c *Census) notes(planned []cluster.PlannedRoute) (notes []cluster.Problem) {
	subnets := sync.OnceValue(c.hostSubnets)
	c.mu.Lock()
	defer c.mu.Unlock()
	silent := map[uint16][]partner{}
	for f, s := range c.silent {
		if s.silentBefore {
			silent[f.route] = append(silent[f.route], f)
		}
	}
	for _, r := range planned {
		all := silent[r.ID]
		if len(all) == 0 {
			continue
		}
		worst := slices.MaxFunc(all, func(a, b partner) int {
			return cmp.Or(cmp.Compare(c.silent[a].attempts, c.silent[b].attempts), b.to.Addr.Compare(a.to.Addr), cmp.Compare(b.to.Port, a.to.Port), b.vip.Compare(a.vip))
		})
		var dialled []netip.Addr
		for _, f := range all {
			dialled = append(dialled, c.silent[f].dialled)
		}
		s, others := c.silent[worst], ""
		if len(all) > 1 {
			others = fmt.Sprintf(", nor from %d other addresses or ports", len(all)-1)
		}
		notes = append(notes, cluster.PartnerSilent.On(cluster.KindRoute.Named(r.Name), fmt.Sprintf(
			"no reply from %s on any of %d connections%s: the partner is down, or its firewall does not allow %s%s",
			worst.to, s.attempts, others, worst.vip, adviceForNodes(dialled, subnets()))))
	}
	return cluster.SortProblems(notes)
}

// describe adds the last count to the VIPs and routes of a status. Routes must be in the same order as planned.
func (c *Census) describe(vips []status.VIP, routes []status.Route, planned []cluster.PlannedRoute) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for i, r := range planned {
		use := c.routes[r.ID]
		routes[i].Connections = use.connections
		if use.fullest != nil {
			routes[i].Fullest = status.NewPorts(*use.fullest)
		}
	}
	for i := range vips {
		vips[i].Connections = c.connections[vips[i].Addr]
		for _, f := range c.ports[vips[i].Addr] {
			vips[i].Ports = append(vips[i].Ports, status.NewPortUse(f))
		}
	}
}
