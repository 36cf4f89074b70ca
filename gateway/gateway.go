package gateway

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/cluster/arrivals"
	"github.com/sallyport/sallyport/cluster/podstore"
	"github.com/sallyport/sallyport/datapath/tunnel/vxlan"
	"github.com/sallyport/sallyport/election"
	"github.com/sallyport/sallyport/election/gossip"
	"github.com/sallyport/sallyport/gateway/agents"
	"github.com/sallyport/sallyport/gateway/alive"
	"github.com/sallyport/sallyport/gateway/allowlistserver"
	"github.com/sallyport/sallyport/gateway/arp"
	"github.com/sallyport/sallyport/gateway/blocks"
	"github.com/sallyport/sallyport/gateway/cloud"
	"github.com/sallyport/sallyport/gateway/egress"
	"github.com/sallyport/sallyport/gateway/holder"
	"github.com/sallyport/sallyport/gateway/news"
	"github.com/sallyport/sallyport/gateway/nexthop"
	"github.com/sallyport/sallyport/gateway/offload"
	"github.com/sallyport/sallyport/gateway/part"
	"github.com/sallyport/sallyport/gateway/partners"
	"github.com/sallyport/sallyport/gateway/replication"
	"github.com/sallyport/sallyport/gateway/routed"
	"github.com/sallyport/sallyport/gateway/statuspage"
	"github.com/sallyport/sallyport/host/apply"
	"github.com/sallyport/sallyport/host/check"
	"github.com/sallyport/sallyport/host/dnscache/store"
	"github.com/sallyport/sallyport/host/server"
	"github.com/sallyport/sallyport/host/status/conditions"
	"github.com/sallyport/sallyport/host/view"
	"github.com/sallyport/sallyport/internal/boottime"
	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/internal/priority"
	"github.com/sallyport/sallyport/internal/reconcile"
	"github.com/sallyport/sallyport/snat"
	"github.com/sallyport/sallyport/vip"
	"github.com/sallyport/sallyport/vip/fence"
	"github.com/sallyport/sallyport/vip/layer2"
)

// Gateway is the gateway daemon. It takes part in the election for each VIP, and SNATs the traffic of the VIPs that it holds.
// Subpackages do most of the work: New connects them, and Run runs them.
type Gateway struct {
	cfg Config
	// configured are the VIPs as the flags give them. cfg.VIPs also has each cloud VIP's uplink and anchor: the private address
	// of this host that the cloud maps the VIP to.
	configured      []vip.VIP
	log             *slog.Logger
	metrics         *server.Metrics
	applied         *apply.Applied // the result of the last apply: writing the cluster state to the kernel
	started         time.Time
	priority        string      // describes the scheduling priority in effect
	priorityRaised  bool        // false if the kernel refused the higher priority
	lockedBytes     uint64      // how much of the executable is locked in memory
	notLockedReason string      // why locking failed, or ""
	wasReady        atomic.Bool // Ready has succeeded at least once

	view          *view.View       // the cached cluster state
	pods          *podstore.Store  // all pods of the cluster; view has only those that a gateway needs
	loop          *reconcile.Loop  // runs an apply whenever the view changes; see applier
	tunnel        *vxlan.Applier   // maintains the VXLAN device, ip rules and kernel routes
	filter        *apply.Filter    // maintains the gateway's nftables tables
	markConflicts *check.Conflicts // finds other software that uses our fwmarks or conntrack zone

	gossip   *gossip.Gossip    // membership of the gateways, and transport for the election
	host     *layer2.Host      // this host's interfaces and addresses
	fence    *fence.Fence      // drops the packets of each VIP that has no lease here
	owner    *holder.Owner     // runs the election, and adds and removes the VIPs
	arp      *arp.Announcer    // announces VIPs by ARP or NDP
	routed   *routed.Announcer // announces VIPs that the network routes
	cloud    *cloud.Announcer  // announces VIPs that a cloud's API moves
	splitter *splitter         // splits GRO-merged tunnel packets, so that this host can forward them to the holder
	nextHops *nexthop.Watch    // checks that the VIPs' routers answer
	// assessLoop runs the health checks, and tells the election which faults this host has. assessMu is held during a run, so
	// that an older result cannot replace a newer one.
	assessLoop     *reconcile.Loop
	assessMu       sync.Mutex
	staleViewFault staleView // decides when an outage of the source counts as a fault
	// outageSearch finds the routes whose traffic cannot pass at all. It runs only if there is a Config.Reporter, the component
	// that writes the status of the Kubernetes objects.
	outageSearch *reconcile.Loop

	mu             sync.Mutex         // guards the fields from plan to desired
	plan           cluster.Plan       // the routes with their pods' addresses, built from the view by the last apply
	problems       []cluster.Problem  // found in the view by the last apply
	outcome        outcome            // of the last apply, for the Reporter
	healthProblems []cluster.Problem  // found by the last run of the health checks
	outages        []cluster.Outage   // found by the last run of outageSearch
	outageHistory  conditions.Outages // how long each VIP's traffic has been failing
	desired        *desiredState      // the desired kernel state; nil before the first view

	page     *statuspage.Page    // the HTML status page
	mirror   *replication.Mirror // replicates conntrack entries between the gateways
	arrivals *arrivals.List      // new pods that agents have reported ahead of the API server

	env   part.Env    // what the parts may use of the gateway
	parts []part.Part // the gateway's features; see addParts
	// These parts also have a step in an apply, or in another sequence whose order matters.
	agents    *agents.Probe         // checks and notifies the nodes' agents
	allowlist *allowlistserver.List // serves the egress IPs that partners must allow
	blocks    *blocks.Watch         // checks that routers deliver each VIP's CIDR of further egress IPs
	egress    *egress.Routes        // routes each VIP's packets out of the VIP's interface
	fastPath  *offload.Path         // the BPF fast path

	board    *news.Board              // advertises key fingerprints, failing partners and conflicts by gossip
	partners partners.Watch           // finds partners that have stopped answering
	keys     atomic.Pointer[keyState] // the last reading of the gossip key file
	stopped  atomic.Bool              // the gateway has given up its VIPs for good
}

// New builds a Gateway, locks the program in memory and raises the priority of the process. It starts nothing.
func New(ctx context.Context, cfg Config, source view.Source, log *slog.Logger) (*Gateway, error) {
	timing, ok := election.Profiles[cfg.Timing]
	if !ok {
		return nil, fmt.Errorf("--timing %s: choose auto, default, fast, cloud or wan", cfg.Timing)
	}
	if cfg.Replicas%2 == 0 {
		log.Warn(evenReplicas(cfg.Replicas))
	}
	check.WarnExposed(log, cfg.KeyFile, cfg.TokenFile)
	metrics := server.NewMetrics()
	r := &Gateway{
		cfg: cfg, configured: cfg.VIPs, log: log, metrics: metrics,
		applied: apply.NewApplied(metrics.Applied), started: time.Now(),
	}
	var err error
	if r.filter, err = apply.OpenFilter(snat.TableName, cfg.SNAT.Tunnel, cfg.SNAT.NamesPort, log); err != nil {
		return nil, err
	}
	if r.tunnel, err = vxlan.New(cfg.SNAT.Tunnel, log); err != nil {
		return nil, err
	}
	if r.host, err = layer2.Open(); err != nil {
		return nil, err
	}
	if err := cfg.resolveAnchors(r.host); err != nil {
		return nil, err
	}
	if err := cfg.checkBlocks(r.host); err != nil {
		return nil, err
	}
	if err := cfg.reserveMarks(ctx, r.tunnel); err != nil {
		return nil, err
	}
	r.cfg = cfg
	a := &applier{Gateway: r, familyHasRules: map[inet.Family]bool{}, dnatPods: map[netip.Addr]map[netip.Addr]netip.Addr{}}
	a.alive = alive.New(cfg.SNAT, log)
	r.loop = reconcile.New("gateway", log, a.reconcile)
	r.loop.RateLimited = true
	// The nftables rules list the other gateways (snat.Config.Relays), so a new gateway needs an apply at once. A gateway that
	// has left is removed by the next periodic apply.
	cfg.Gossip.PeerAdded = r.loop.Kick
	cfg.Gossip.Advert = cfg.blocks().Encode() // tells the other gateways each VIP's CIDR of further egress IPs
	cfg.Gossip.AdvertChanged = func() { r.assessLoop.Kick() }
	if r.gossip, err = gossip.New(cfg.Gossip); err != nil {
		return nil, err
	}
	r.board = news.NewBoard(cfg.blocks(), r.gossip.SetAdvert)
	// Tables only has to say which routing tables are the gateway's. So it is a tunnel plan without a local address or pods.
	a.kernel = &apply.Applier{
		Tunnel: r.tunnel, Filter: r.filter, Port: cfg.SNAT.Tunnel.Port, Tables: cfg.SNAT.Tunnel.GatewayPlan(netip.Addr{}, nil),
	}
	r.markConflicts = check.NewConflicts(cfg.SNAT.Tunnel.Marks, cfg.SNAT.Zone, r.tunnel, log)
	r.splitter = newSplitter(log)
	r.page = statuspage.New(r.pageView)
	r.assessLoop = reconcile.New("assess", log, r.assessAndReschedule)
	r.outageSearch = reconcile.New("outages", log, r.findOutages)
	r.outageSearch.Resync = time.Second
	r.view = view.NewView(source, cfg.StateDir, "gateway", r.loop.Kick, log)
	r.view.AddOutside(cfg.Outside) // adds the gateways outside the cluster as Nodes
	r.pods = podstore.New(cfg.NodeName)
	r.view.UseRoster(r.pods) // makes the view keep the pods in that store
	// The DNS cache (a.names) starts with the routes that the previous process saved.
	saved, _ := r.view.Saved()
	r.arrivals = arrivals.New(r.loop.Hurry) // Hurry is a Kick that skips the rate limit
	a.names = store.New(store.Config{
		Routes: saved.WithBlocks(cfg.blocks()).Routes, File: filepath.Join(cfg.StateDir, "gateway-names.json"),
		OnGateway: true, Changed: r.loop.Hurry, Log: log,
	})
	if r.fence, err = fence.New(r.host); err != nil {
		return nil, err
	}
	r.fence.Own() // keeps other software from changing the fence's nftables tables
	r.fence.SetBlocks(cfg.blocks(), cfg.SNAT.ReplyMark())
	// OnUnplannedPod is called for a replicated connection whose pod the plan lacks.
	if r.mirror, err = replication.New(replication.Config{
		Name: cfg.Gossip.Name, ListenAddr: netip.AddrPortFrom(cfg.NodeIP, cfg.FlowsPort), Keys: cfg.Gossip.Keys, Zone: cfg.SNAT.Zone,
		PolicyRoutes: cfg.policyRoutes, Blocks: cfg.blocks(), Mask: cfg.SNAT.Tunnel.Marks.Mask,
		Election: r, Members: r.gossip.Members, OnLag: metrics.ReplicationObserver(), Recorder: cfg.Audit, OnUnplannedPod: r.keepPod,
		OnAnswered: r.partners.Answered, OnReplicated: r.partners.Replicated,
		TunnelEndpoint: func(family inet.Family) netip.Addr { return r.env.TunnelEndpoint(family) },
	}, log); err != nil {
		return nil, err
	}
	// RunHealthChecks is called when a holder has reported a fault that this host may have too.
	if r.owner, err = holder.New(holder.Config{
		Name: cfg.Gossip.Name, NodeName: cfg.NodeName, NodeIP: cfg.NodeIP, VIPs: cfg.VIPs,
		Configured: r.configured, Replicas: cfg.Replicas, Members: cfg.Members, Join: cfg.Gossip.Join,
		VoteOnly: cfg.VoteOnly, VoteOnlyNodes: cfg.VoteOnlyNodes,
		Timing: timing.ForTick(boottime.Tick()), SlowestLease: election.SlowestLease(cfg.Timing),
		HandoverTimeout: cfg.HandoverTimeout, SpreadDelay: cfg.SpreadDelay, StateDir: cfg.StateDir,
		PreviousMembers: cfg.PreviousMembers, LongestLease: election.LongestLease(cfg.Timing),
		Host: r.host, Fence: r.fence, Gossip: r.gossip, GossipPort: cfg.Gossip.Bind.Port(), Mirror: r.mirror, Metrics: metrics,
		View: r.planAndLatestView, OnHolderChange: r.page.Changed,
		RunHealthChecks: r.recheckHealth, Reassess: r.assessLoop.Kick, Reapply: r.loop.Kick,
	}, log); err != nil {
		return nil, err
	}
	r.nextHops = nexthop.New(nexthop.Config{
		Host: r.host, Tunnel: cfg.SNAT.Tunnel.Device, VIPs: r.owner.Holdable,
		Plan: r.currentPlan, Leased: r.fence.IsOpen, Changed: r.assessLoop.Kick, Log: log,
	})
	if err := r.addAnnouncers(); err != nil {
		return nil, err
	}
	r.addParts(a)
	a.sweeper.Resume(saved.WithBlocks(cfg.blocks()), r.view.Live)
	if r.lockedBytes, err = priority.LockProgram(); err != nil {
		r.notLockedReason = err.Error()
		log.Info("the program is not locked in memory: a host that is short of memory may pause the gateway",
			"reason", r.notLockedReason)
	}
	// Let more garbage accumulate between collections. Otherwise the election's heartbeats would cause frequent ones.
	priority.CollectLater(len(cfg.VIPs) * garbagePerVIP)
	if r.priority, r.priorityRaised = priority.Raise(cfg.Priority); r.priorityRaised {
		log.Info("priority", "in_force", r.priority)
	} else {
		log.Warn("cannot raise the scheduling priority: a busy host may cause needless failovers", "in_force", r.priority)
	}
	return r, nil
}
