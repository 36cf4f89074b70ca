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
	// Saved is this node's part of the previous agent's view. It is empty if there was none.
	Saved cluster.Snapshot
	// Interrupted means that the previous agent has ended while MayHaveOlderConnections was true.
	Interrupted bool
}

// View is a node's part of the cluster state, with its plan.
type View struct {
	cluster.Snapshot
	Plan cluster.Plan
	// Networks are the host's container networks whose published ports are not steered.
	Networks []netip.Prefix
	Live     bool // it is not the saved view
	// Applied means that the plan's rules are in the kernel. Without them, ending a connection would not help.
	Applied bool
}

// Detector decides which unsteered connections are leaks: connections of a selected pod that bypass the VIP. A Search is one
// pass over conntrack. A Detector is safe for concurrent use, but only one Search may run at a time.
type Detector struct {
	cfg Config

	mu   sync.Mutex
	view View
	next cluster.Plan // may be in the kernel already
	// pods has every pod of the view, selected or not. Follow replaces the map, and never changes it.
	pods map[netip.Addr]*podHistory
	// lastUsed has the time at which each address was last seen with a pod, for closedFor.
	lastUsed map[netip.Addr]time.Time
	// resolvedBy is the time by which a node that started without rules should have the addresses of the routes' hostnames.
	resolvedBy   time.Time
	hostnames    hostnameHistory
	needFullScan map[netip.Addr]int // pods whose destinations have changed since the last search, with the plan's number

	destinations map[string][]cluster.Destination // that each route has had during a search
	wasInside    func(netip.Addr) bool            // tests for the cluster's own addresses, as of the last search
	hadNetworks  []netip.Prefix                   // View.Networks at the last search
	searchedPlan int                              // hostnameHistory.plans at the last search
	known        map[uint64]verdict               // earlier searches' verdicts, by Connection.ID
	graceEnds    time.Time                        // when the next Grace ends; zero if none is running
	reports      map[podID]*Report
	total        uint64 // connections that were ever reported
}

type podID struct{ namespace, name, uid string }

// podHistory is what the detector remembers about one address of one pod.
type podHistory struct {
	pod podID
	// searchedRoutes are the routes that the pod has had during a search.
	searchedRoutes []string
	// routesAppliedLate are the routes that applied to the pod before the agent knew it.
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
	d := &Detector{cfg: cfg, lastUsed: map[netip.Addr]time.Time{}, known: map[uint64]verdict{}, reports: map[podID]*Report{}, wasInside: cfg.Saved.IsInternalFunc()}
	d.needFullScan = map[netip.Addr]int{}
	if !cfg.Saved.Empty() {
		d.pods = histories(cfg.Saved.Pods, nil, nil)
	}
	if !cfg.StartedWithoutRules && !cfg.Interrupted {
		d.hostnames = inheritedHostnames(cfg.Saved.Routes)
	}
	return d
}

// Expect records the plan that is about to be applied. Connections that it no longer steers are not reported as leaks.
func (d *Detector) Expect(plan cluster.Plan) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.next = plan
}

// Follow records a view, after the attempt to apply it.
func (d *Detector) Follow(v View, now time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	startsBare := d.cfg.StartedWithoutRules && !d.view.Live
	switch {
	case startsBare:
		d.pods = nil
		d.resolvedBy = now.Add(resolveWithin)
	case d.pods == nil: // the previous agent may have known any of these pods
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
	// A pod that is younger than its routes has had no DNS response that the agent has not seen.
	young := map[netip.Addr]bool{}
	d.pods = histories(v.Pods, d.pods, func(h *podHistory, pod *cluster.Pod, addr netip.Addr) {
		_, h.inherited = d.lastUsed[addr]
		for _, r := range routesOf(v.Plan, addr) {
			route := v.Plan.Routes[r].Name
			if d.pods[addr] != nil || precedes(created[route], pod.Created) || (startsBare && d.precedesRules(route, created[route])) {
				h.routesAppliedLate = append(h.routesAppliedLate, route)
			}
		}
		young[addr] = !startsBare && len(h.routesAppliedLate) > 0
	})
	before := d.view.Plan
	if startsBare {
		before = cluster.Plan{}
	}
	inherited := d.hostnames.inheritedHosts()
	d.hostnames = d.hostnames.follow(v.Plan, now)
	for _, addr := range podsWithNewDestinations(before, v.Plan) {
		d.needFullScan[addr] = d.hostnames.plans
		if h := d.pods[addr]; h != nil && !young[addr] {
			h.newHosts = append(h.newHosts, slices.DeleteFunc(gainedHosts(before, v.Plan, addr), func(host string) bool { return inherited[host] })...)
		}
	}
	d.view = v
	d.next = v.Plan
}

// Due reports whether a search must run now: a Grace is over, or a pod's routes have gained a hostname.
func (d *Detector) Due(now time.Time) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	for addr := range d.needFullScan {
		if h := d.pods[addr]; h != nil && len(h.newHosts) > 0 {
			return true
		}
	}
	return !d.graceEnds.IsZero() && !now.Before(d.graceEnds)
}

// precedesRules reports whether a route is known to be older than the time for which the node had no rules. That tells
// a new or rebooted node from a first installation.
func (d *Detector) precedesRules(route string, created time.Time) bool {
	return precedes(created, d.cfg.Booted) || slices.ContainsFunc(d.cfg.Saved.Routes, func(r cluster.Route) bool { return r.Name == route })
}

// precedes reports whether a is known and not after b. Equal times count, because the API has whole seconds.
func precedes(a, b time.Time) bool { return !a.IsZero() && !b.Before(a) }

// histories returns the history of each address. It continues those of before, and calls begin, if any, for the others.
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
