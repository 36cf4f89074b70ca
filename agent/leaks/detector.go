package leaks

import (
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
}

// View is a node's part of the cluster state, with its plan: the routes and the pods that they select.
type View struct {
	cluster.Snapshot
	Plan cluster.Plan
	// Networks are the host's container networks. A connection that the host DNATs into one of them goes to a published port. It
	// is not steered (sent through a gateway), and is no leak.
	Networks []netip.Prefix
	Live     bool // the view is the current state, and not the one that the previous agent has saved
}

// Detector keeps the grace periods and the reports. It is safe for concurrent use.
type Detector struct {
	cfg         Config
	savedRoutes map[string]bool // the names of the routes in Config.Saved

	mu      sync.Mutex
	view    View
	routes  func() destinationIndex // finds the route of view.Plan that should have steered a connection
	applied bool                    // the rules are in the kernel; without them, ending a connection would not help
	pods    map[netip.Addr]podID    // every pod of the view, selected or not; nil while no view is known
	// newPods are the addresses whose pod has changed since the last search. Conntrack may have entries of the previous pod.
	newPods map[netip.Addr]bool
	// hadNoRules is true from a start without rules up to the first live view. The hostnames' addresses are due by resolvedBy.
	hadNoRules bool
	resolvedBy time.Time
	grace      periods
	sites      otherSites
	expected   bool // Expect has been called
	// rulesSpareTooMuch is true if a period or another site has ended since the last call of Spared.
	rulesSpareTooMuch bool

	verdicts map[uint64]verdict // earlier searches' verdicts, by Connection.ID
	reports  map[podID]*Report
	total    uint64 // connections that were ever reported
}

type podID struct{ namespace, name, uid string }

func idOf(pod *cluster.Pod) podID { return podID{pod.Namespace, pod.Name, pod.UID} }

// resolveWithin is how long a new agent may need to get the addresses of hostnames.
const resolveWithin = time.Minute

// New returns a Detector that knows what the previous agent's rules have steered.
func New(cfg Config) *Detector {
	d := &Detector{
		cfg: cfg, savedRoutes: map[string]bool{}, newPods: map[netip.Addr]bool{},
		verdicts: map[uint64]verdict{}, reports: map[podID]*Report{},
		grace: periods{ofPod: map[netip.Addr]period{}, ofDestination: map[netip.Prefix]period{}},
		sites: otherSites{newAddrs: map[netip.Addr]bool{}, gained: map[netip.Addr]bool{}, older: map[netip.Addr]map[uint64]bool{}},
	}
	for _, r := range cfg.Saved.Routes {
		d.savedRoutes[r.Name] = true
	}
	d.setView(View{})
	if !cfg.StartedWithoutRules && !cfg.Saved.Empty() {
		plan, _ := cluster.Build(cfg.Saved, nil)
		d.setView(View{Snapshot: cfg.Saved, Plan: plan})
	} else if !cfg.StartedWithoutRules {
		d.pods = nil // the previous agent may have known any pod, so none counts as new
	}
	return d
}

// Expect records the view that is about to be applied, and begins the grace periods that its changes need. It reports whether
// connections of pods whose routes have not changed may now be leaks, so that a search must read the entries of all pods.
func (d *Detector) Expect(v View, now time.Time) (readAll bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	before, former := d.view, d.pods
	if d.hadNoRules = d.cfg.StartedWithoutRules && !d.view.Live; d.hadNoRules {
		d.resolvedBy = now.Add(resolveWithin)
	}
	d.setView(v)
	for addr, pod := range d.pods {
		hadRules := former != nil && !d.hadNoRules
		if formerPod, used := former[addr]; formerPod != pod && (used || hadRules) {
			d.newPods[addr] = true
		}
	}
	d.gracePods(before.Plan, former, now)
	d.graceDestinations(before.Plan, now)
	readAll = d.graceFormerClusterAddrs(before, now)
	if !d.expected {
		before.Plan = cluster.Plan{} // a new agent does not know which connections are older than their hostnames
	}
	d.expected, d.sites.inKernel = true, time.Time{}
	return d.noteGainedHostnames(before.Plan) || readAll
}

func (d *Detector) setView(v View) {
	d.view = v
	d.routes = sync.OnceValue(func() destinationIndex { return newDestinationIndex(v.Plan) })
	d.pods = make(map[netip.Addr]podID, len(v.Pods))
	for i := range v.Pods {
		pod := &v.Pods[i]
		for _, addr := range pod.Addrs {
			usesPodAddrs := !pod.Ended && !pod.HostNetwork
			if _, taken := d.pods[addr]; usesPodAddrs && (!pod.Terminating || !taken) {
				d.pods[addr] = idOf(pod)
			}
		}
	}
}

// SetApplied records whether the rules of the expected view are in the kernel.
func (d *Detector) SetApplied(applied bool, now time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.applied, d.sites.inKernel = applied, now
}

// Inherit gives a grace period to the suspects that a restarted agent finds beside its predecessor's rules. Their previous
// period may not have been over. otherSites is the steer.Grace.OtherSites of those rules.
func (d *Detector) Inherit(suspects []Connection, otherSites []netip.Addr, now time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, c := range suspects {
		if dest, _, matched := d.routes().lookUp(c); matched && !d.newPods[c.Pod] && d.grace.of(c).end.IsZero() {
			to := c.To.Addr()
			if dest.Host != "" && c.Protocol == cluster.TCP && slices.Contains(otherSites, to) {
				d.verdicts[c.ID] = verdict{cause: toOtherSite, to: to, last: now}
				continue
			}
			d.grace.ofDestination[netip.PrefixFrom(to, to.BitLen())] = period{end: now.Add(Grace), silent: dest.Host != ""}
		}
	}
}

// Selected returns the addresses of the selected pods.
func (d *Detector) Selected() []netip.Addr {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.view.Plan.PodAddrs()
}

// GraceIsOver reports whether a grace period has ended, or a hostname has changed. A search must then run, and the rules must be
// applied after it.
func (d *Detector) GraceIsOver(now time.Time) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.rulesSpareTooMuch || d.sites.awaitSearch() || d.grace.anyOver(now)
}
