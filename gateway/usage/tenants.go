package usage

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/internal/reconcile"
	"github.com/sallyport/sallyport/internal/sysctl"
	"github.com/sallyport/sallyport/snat"
)

// The Census counts the connections of each namespace and pod, to enforce two limits. A namespace may use only its fair share of
// source ports and conntrack entries, and a pod only its route's connectionsPerPod. A "count" dumps the conntrack table, and is
// costly. Between counts, the Census only polls the table's size. This file decides when the table has grown enough for an early
// count.

const (
	// fastPollEvery is how often the table's size is polled while the table grows and a limit could be reached.
	fastPollEvery = 100 * time.Millisecond
	// reviewEvery is the interval between counts while new connections are rejected. It is also how often the size of a table
	// that does not grow is polled.
	reviewEvery = time.Second
	// After a count, the Census waits for restFactor times the CPU time of that count, unless a namespace may reach its share.
	restFactor = 20
)

// tenants turns each count into the usage and the restrictions of the namespaces (the tenants) and pods, and says when an early
// count is needed. Standbys do the same with their replicated entries, so their rules are ready for a failover.
type tenants struct {
	fair bool             // fair shares are enforced
	wake reconcile.Signal // tells a waiting Census that the tenants have changed

	mu             sync.Mutex
	plan           cluster.Plan
	knownTenants   snat.Tenants // each namespace that has a pod on a route, with that route's limits
	limitsApply    bool         // a share or a limit could be reached
	tenantsChanged bool         // knownTenants has changed since the last count
	last           countResult
}

// countResult is the result of one count.
type countResult struct {
	namespaces, pods []snat.User        // the connections of each namespace and pod
	restrictions     []snat.Restriction // whose new connections are rejected or rate-limited
	everRestricted   bool               // there are restrictions, or ever were
	// hidesGrowth means that a namespace could reach its share while conntrack does not grow: a new connection that takes the
	// port of a closed one replaces its entry.
	hidesGrowth bool
	// shareRoom and limitRoom are by how many entries conntrack may grow before the shares, and the pods' limits, need a new
	// count.
	shareRoom, limitRoom int
}

// learn records a new plan, and wakes the Census if the change could affect a share or a limit.
func (t *tenants) learn(plan cluster.Plan) {
	knownTenants := snat.TenantsOf(plan)
	limited := slices.ContainsFunc(plan.Routes, func(r cluster.PlannedRoute) bool { return r.Limits.ConnectionsPerPod > 0 })
	t.mu.Lock()
	defer t.mu.Unlock()
	t.limitsApply = limited || (t.fair && len(knownTenants) > 0)
	t.tenantsChanged = t.tenantsChanged || !maps.Equal(knownTenants, t.knownTenants)
	t.plan = plan
	t.knownTenants = knownTenants
	if t.limitsApply && t.tenantsChanged {
		t.wake.Kick()
	}
}

// evaluate computes the usage and the restrictions from a count, and reports whether the rules must change.
func (t *tenants) evaluate(cfg snat.Config, usage snat.Usage, table snat.Conntrack) (changed bool) {
	t.mu.Lock()
	plan := t.plan
	t.tenantsChanged = false
	t.mu.Unlock()
	result := countResult{shareRoom: math.MaxInt}
	result.namespaces, result.pods = usage.Users(plan)
	if t.fair {
		result.restrictions, result.shareRoom = usage.Shares(cfg, plan, table)
		result.hidesGrowth = table.ReusesPorts && usage.MayGrowUnnoticed(cfg, plan)
	}
	limits, room := usage.Limits(plan)
	result.restrictions = append(result.restrictions, limits...)
	result.limitRoom = room
	t.mu.Lock()
	defer t.mu.Unlock()
	result.everRestricted = t.last.everRestricted || len(result.restrictions) > 0
	// Scope leaves out the figures that only describe a restriction, and do not affect its rules.
	sameScope := func(a, b snat.Restriction) bool { return a.Scope() == b.Scope() }
	changed = !slices.EqualFunc(result.restrictions, t.last.restrictions, sameScope)
	t.last = result
	return changed
}

func (t *tenants) countResult() countResult {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.last
}

// pollInterval returns how long to wait before calling countIsDue. growing says whether the conntrack table has just grown.
func (t *tenants) pollInterval(growing bool) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	mayReachLimit := t.limitsApply && growing
	switch {
	case len(t.last.restrictions) > 0 || t.last.hidesGrowth || mayReachLimit:
		return fastPollEvery
	case t.limitsApply:
		return reviewEvery
	}
	return countEvery
}

// countIsDue reports whether to count early. cost is the CPU time of the last count, and grown is the number of conntrack entries
// added since.
func (t *tenants) countIsDue(cost, sinceCount time.Duration, grown int) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	// If the table has outgrown shareRoom, a namespace may have reached its share. That is urgent, so counting may take up to
	// half of a CPU.
	if grown >= t.last.shareRoom {
		return sinceCount >= cost
	}
	// A restriction that rejects is reviewed often, to be lifted soon.
	review := t.last.rejects() || (t.tenantsChanged && t.limitsApply)
	// After the usual pause, count if growth could go unseen, if a pod may have reached its limit, or if a review is due.
	isReviewDue := review && sinceCount >= reviewEvery
	isNeeded := t.last.hidesGrowth || grown >= t.last.limitRoom || isReviewDue
	return sinceCount >= restFactor*cost && isNeeded
}

func conntrackCount() (int, error) { return sysctl.Int("net/netfilter/nf_conntrack_count") }

func readConntrack() (snat.Conntrack, error) {
	count, most, sizeErr := conntrack.Size()
	var name unix.Utsname
	nameErr := unix.Uname(&name)
	return snat.Conntrack{Count: count, Max: most, ReusesPorts: reusesPorts(unix.ByteSliceToString(name.Release[:]))}, errors.Join(sizeErr, nameErr)
}

// reusesPorts reports whether a kernel release takes a port from a closed connection when it finds no free one
// (nf_nat_used_tuple_harder in net/netfilter/nf_nat_core.c). It goes by the version, because a test would have to fill a whole
// range of ports. On an older kernel with a backport the answer is wrong, and a namespace reaches its share sooner than it has
// to.
func reusesPorts(release string) bool {
	var major, minor int
	_, err := fmt.Sscanf(release, "%d.%d", &major, &minor)
	isRecentEnough := major > 6 || (major == 6 && minor >= 5)
	return err == nil && isRecentEnough
}
