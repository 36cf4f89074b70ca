package leaks

import (
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/sallyport/sallyport/cluster"
)

// Config is what the agent knows when it starts.
type Config struct {
	// StartedWithoutRules means that the node had no rules: it is new, has rebooted, or has lost them while the agent was down.
	StartedWithoutRules bool
	Booted              time.Time
	// Saved is this node's part of the cluster state (the view) that the previous agent has saved. It is empty if there was
	// none.
	Saved cluster.Snapshot
	// OlderConnectionsLeft means that the previous agent stopped shortly after a route had gained a hostname. Connections to that
	// hostname that are older than the change may still be open, and bypass the VIP (see MayHaveOlderConnections).
	OlderConnectionsLeft bool
}

// View is a node's part of the cluster state, with its plan: the routes and the pods that they select.
type View struct {
	cluster.Snapshot
	Plan cluster.Plan
	// Networks are the host's container networks. A connection that the host DNATs into one of them goes to a published port. It
	// is not steered (sent through a gateway), and is no leak.
	Networks []netip.Prefix
	Live     bool // the view is the current state, and not the one that the previous agent has saved
	// Applied means that the plan's rules are in the kernel. Without them, ending a connection would not help.
	Applied bool
}

// Detector decides which unsteered connections are leaks: connections of a selected pod that bypass the VIP. It works in
// "searches", each of which is one pass over conntrack (see Search). A Detector is safe for concurrent use, but only one search
// may run at a time.
type Detector struct {
	cfg Config

	mu         sync.Mutex
	view       View
	newestPlan cluster.Plan // the plan that is being applied, and may be in the kernel already; see Expect
	// pods has every pod of the view, selected or not. RecordView replaces the map, and never changes it.
	pods map[netip.Addr]*podHistory
	// lastUsed has the time at which each address was last seen with a pod. An entry is dropped after closedFor.
	lastUsed map[netip.Addr]time.Time
	// resolvedBy is set if the node started without rules. It is the time by which the agent should have the addresses of the
	// routes' hostnames.
	resolvedBy time.Time
	hostnames  hostnameHistory // tells a hostname's first addresses from those that appeared later
	// needFullScan has the pods whose destinations have changed since the last search, which must then read all their
	// connections. The value is the sequence number (hostnameHistory.planNumber) of the plan with the change.
	needFullScan map[netip.Addr]int

	destinations     map[string][]cluster.Destination // by route: the destinations that it has had during any search
	wasInternal      func(netip.Addr) bool            // tests for the cluster's own addresses, as of the last search
	searchedNetworks []netip.Prefix                   // View.Networks at the last search
	searchedPlan     int                              // the sequence number of the plan at the last search
	verdicts         map[uint64]verdict               // earlier searches' verdicts, by Connection.ID
	graceEnds        time.Time                        // when the next grace period (see Grace) ends; zero if none is running
	reports          map[podID]*Report
	total            uint64 // connections that were ever reported
}

type podID struct{ namespace, name, uid string }

// podHistory is what the detector remembers about one address of one pod.
type podHistory struct {
	pod podID
	// searchedRoutes are the routes that the pod has had during a search.
	searchedRoutes []string
	// routesAppliedLate are the routes that already selected the pod when the agent first saw it. The pod may have sent packets
	// before their rules were in place.
	routesAppliedLate []string
	// inherited means that the kernel may have connections of the address's previous pod.
	inherited bool
	searched  bool // a search has covered the address
	// newHosts are the hostnames that were added to the pod's routes since the last search.
	newHosts []string
	// openBeforeHost has, for each hostname, the connections that the pod already had when its routes gained that hostname.
	openBeforeHost map[string]connections
}

// resolveWithin is how long a new agent may need to get the addresses of hostnames from the holders.
const resolveWithin = time.Minute

// closedFor is how long conntrack keeps a closed connection.
const closedFor = 2 * time.Minute

// New returns a Detector without a view.
func New(cfg Config) *Detector {
	d := &Detector{cfg: cfg, lastUsed: map[netip.Addr]time.Time{}, verdicts: map[uint64]verdict{}, reports: map[podID]*Report{}, wasInternal: cfg.Saved.IsInternalFunc()}
	d.needFullScan = map[netip.Addr]int{}
	if !cfg.Saved.Empty() {
		d.pods = histories(cfg.Saved.Pods, nil, nil)
	}
	// If the previous agent's rules were in place and its work was done, its hostnames need no new check.
	if !cfg.StartedWithoutRules && !cfg.OlderConnectionsLeft {
		d.hostnames = inheritedHostnames(cfg.Saved.Routes)
	}
	return d
}

// Expect records the plan that is about to be applied. A connection that this plan would not steer is not reported as a leak.
func (d *Detector) Expect(plan cluster.Plan) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.newestPlan = plan
}

// RecordView records a view, after the attempt to apply it.
func (d *Detector) RecordView(v View, now time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	// If the node started without rules, any pod may have sent unsteered packets until the first live view.
	hadNoRules := d.cfg.StartedWithoutRules && !d.view.Live
	switch {
	case hadNoRules:
		d.pods = nil
		d.resolvedBy = now.Add(resolveWithin)
	case d.pods == nil: // there is no saved view, but the previous agent may have known these pods, so none counts as new
		d.pods = histories(v.Pods, nil, nil)
	}
	created := make(map[string]time.Time, len(v.Routes))
	for i := range v.Routes {
		created[v.Routes[i].Name] = v.Routes[i].Created
	}
	maps.DeleteFunc(d.lastUsed, func(_ netip.Addr, at time.Time) bool { return now.Sub(at) > closedFor })
	for addr := range d.pods {
		d.lastUsed[addr] = now
	}
	// startedAfterRoute has the new pods that began after one of their routes. The agent has seen all their DNS responses, so
	// they can have no connection from before a hostname was added, and need no newHosts.
	startedAfterRoute := map[netip.Addr]bool{}
	// The function fills in the history of each new pod. While it runs, d.pods still has the previous histories.
	d.pods = histories(v.Pods, d.pods, func(h *podHistory, pod *cluster.Pod, addr netip.Addr) {
		_, h.inherited = d.lastUsed[addr]
		for _, r := range routesOf(v.Plan, addr) {
			route := v.Plan.Routes[r].Name
			// In three cases, the route has selected the pod from its start, before the agent could write rules for it:
			//   - The pod replaces another at this address.
			//   - The route is older than the pod.
			//   - The node started without rules, and the route already existed then.
			if d.pods[addr] != nil || precedes(created[route], pod.Created) || (hadNoRules && d.precedesRules(route, created[route])) {
				h.routesAppliedLate = append(h.routesAppliedLate, route)
			}
		}
		startedAfterRoute[addr] = !hadNoRules && len(h.routesAppliedLate) > 0
	})
	before := d.view.Plan
	if hadNoRules {
		before = cluster.Plan{}
	}
	// inherited has the hostnames that the previous agent already had. They do not count as new.
	inherited := d.hostnames.inheritedHosts()
	d.hostnames = d.hostnames.afterPlan(v.Plan, now)
	for _, addr := range podsWithNewDestinations(before, v.Plan) {
		d.needFullScan[addr] = d.hostnames.planNumber
		if h := d.pods[addr]; h != nil && !startedAfterRoute[addr] {
			h.newHosts = append(h.newHosts, slices.DeleteFunc(gainedHosts(before, v.Plan, addr), func(host string) bool { return inherited[host] })...)
		}
	}
	d.view = v
	d.newestPlan = v.Plan
}

// SearchDue reports whether a search must run now: a grace period is over, or a pod's routes have gained a hostname.
func (d *Detector) SearchDue(now time.Time) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	for addr := range d.needFullScan {
		if h := d.pods[addr]; h != nil && len(h.newHosts) > 0 {
			return true
		}
	}
	return !d.graceEnds.IsZero() && !now.Before(d.graceEnds)
}

// precedesRules reports whether a route is known to have existed when the node came up without rules: it is older than the boot,
// or is in the saved view. That is so on a new or rebooted node. It is not so at a first installation, where the pods ran before
// any route existed.
func (d *Detector) precedesRules(route string, created time.Time) bool {
	return precedes(created, d.cfg.Booted) || slices.ContainsFunc(d.cfg.Saved.Routes, func(r cluster.Route) bool { return r.Name == route })
}

// precedes reports whether a is known and not after b. Equal times count, because the API has whole seconds.
func precedes(a, b time.Time) bool { return !a.IsZero() && !b.Before(a) }

// histories returns the history of each address. An address that still has the same pod keeps its history from before. Any other
// gets a new history, which is passed to begin unless begin is nil.
func histories(pods []cluster.Pod, before map[netip.Addr]*podHistory, begin func(*podHistory, *cluster.Pod, netip.Addr)) map[netip.Addr]*podHistory {
	all := make(map[netip.Addr]*podHistory, len(before))
	for i := range pods {
		pod := &pods[i]
		for _, addr := range pod.Addrs {
			if pod.Ended || pod.HostNetwork || (pod.Terminating && all[addr] != nil) {
				continue
			}
			id := podID{pod.Namespace, pod.Name, pod.UID}
			h := before[addr]
			if h == nil || h.pod != id {
				h = &podHistory{pod: id}
				if begin != nil {
					begin(h, pod, addr)
				}
			}
			all[addr] = h
		}
	}
	return all
}
