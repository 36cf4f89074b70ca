package holder

import (
	"context"
	"fmt"
	"hash/crc32"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/election"
	"github.com/sallyport/sallyport/election/gossip"
	"github.com/sallyport/sallyport/host/server"
	"github.com/sallyport/sallyport/host/task"
	"github.com/sallyport/sallyport/internal/boottime"
	"github.com/sallyport/sallyport/internal/portowner"
	"github.com/sallyport/sallyport/internal/priority"
	"github.com/sallyport/sallyport/internal/reconcile"
	"github.com/sallyport/sallyport/vip"
	"github.com/sallyport/sallyport/vip/fence"
	"github.com/sallyport/sallyport/vip/layer2"
)

// Mirror replicates the connections of the VIPs to the standbys.
type Mirror interface {
	// WhyNotReady returns why a standby cannot take over a VIP's connections, or "" if it can.
	WhyNotReady(vip netip.Addr, standby string) string
	// Finish waits until a standby has every connection of the VIP.
	Finish(ctx context.Context, vip netip.Addr, standby string) error
	// Hurry makes this standby apply the changes that it has let gather. It never blocks.
	Hurry(vip netip.Addr)
}

// Config of an Owner. The fields that gateway.Config has too are explained there.
type Config struct {
	Name                       string // in the election
	NodeName                   string
	NodeIP                     netip.Addr
	VIPs                       []vip.VIP
	Replicas                   int
	Members, Join              []string
	PreviousMembers            []string
	VoteOnly                   bool
	VoteOnlyNodes              []string
	Timing                     election.Timing
	LongestLease, SlowestLease time.Duration // as in election.Config
	HandoverTimeout            time.Duration
	// Configured are the VIPs as the flags give them, without this host's uplinks and anchors (the private addresses that a cloud
	// maps the VIPs to). So they are the same on all gateways.
	Configured  []vip.VIP
	SpreadDelay time.Duration
	StateDir    string

	Host       *layer2.Host
	Fence      *fence.Fence   // the nftables rules that block a VIP on this host unless it has the lease
	Gossip     *gossip.Gossip // the Owner runs it
	GossipPort uint16
	Mirror     Mirror
	Metrics    *server.Metrics
	// View returns the current plan (the routes with their pods), and the cluster state that it was made of.
	View func() (cluster.Plan, cluster.Snapshot)
	// OnHolderChange is called when the holder or the term of a VIP has changed.
	OnHolderChange func()
	// RunHealthChecks is called when a VIP's holder has reported a fault that this host may have too. It must not block.
	RunHealthChecks func()
	// Reassess asks the gateway to pass its current faults to Owner.SetFaults. It must not block.
	Reassess func()
	// Reapply asks for the gateway's rules to be written again. It is called when the "occupied" VIPs change: those whose address
	// some host already uses, and which must have no rules (see Owner.Occupied). It must not block.
	Reapply func()
}

func (c Config) longestLease() time.Duration { return max(c.Timing.Lease, c.LongestLease) }

// Owner runs a gateway's part in the election, and adds, removes and hands over its VIPs.
type Owner struct {
	cfg     Config
	log     *slog.Logger
	started time.Time
	lease   time.Duration // the longest that a lease can become
	// To spread the VIPs evenly, the gateways take turns at handing VIPs over. spreadSlot is the length of a turn, or 0 if
	// spreading is off.
	spreadSlot time.Duration

	announcers      announcers      // add the VIPs to this host and announce them
	watch           *watch          // tracks whether this host is eligible for each VIP
	electionLoop    *electionLoop   // drives the election's state machine
	leaseApplier    *leaseApplier   // opens the fence and adds the address for each lease
	handovers       handovers       // those in progress
	impairedMoves   *reconcile.Loop // hands VIPs over while this gateway has a fault
	faultsRechecked atomic.Bool     // SetFaults has run since the last pass of impairedMoves, so the faults are current
	listings        *nodeListings   // the Nodes that list a VIP as their address
	votersReached   atomic.Bool     // all live voters have answered once
}

// periodsKept limits the history of a VIP on the status page. Each change of the holder begins a new period. The limit covers
// some weeks of a healthy cluster, and enough of an unhealthy one to see what is wrong.
const periodsKept = 64

// New returns an Owner. It starts nothing. The caller adds the Announcers, which put VIPs on the network, with Announce.
func New(cfg Config, log *slog.Logger) (*Owner, error) {
	// electors has the names of the voting gateways.
	electors, err := cfg.electors()
	if err != nil {
		return nil, err
	}
	o := &Owner{
		cfg: cfg, log: log, started: time.Now(), lease: cfg.longestLease(),
		announcers: announcers{byVIP: map[netip.Addr]Announcer{}},
	}
	o.impairedMoves = reconcile.New("retreat", log, nil)
	o.listings = &nodeListings{isHeldOn: o.holdsOn, everHeld: map[listing]bool{}}
	if o.watch, err = newWatch(cfg.Host, cfg.VIPs, cfg.NodeName, cfg.VoteOnly, o.fenceInterface, log); err != nil {
		return nil, err
	}
	o.announcers.current, o.announcers.claimed = o.watch.current, o.setAnnounced
	o.watch.unannounceable = o.announcers.unfit
	o.watch.occupied = occupied{
		addrs: vip.Addrs(cfg.VIPs), why: o.occupant, exemptFromFence: cfg.Fence.SetExempt,
		changed: cfg.Reapply, log: log, exempt: map[netip.Addr]bool{},
	}
	o.leaseApplier = newLeaseApplier(cfg.Fence, &o.announcers, boottime.Now, log)

	names := make([]string, 0, len(cfg.VIPs))
	for _, v := range cfg.VIPs {
		names = append(names, v.Addr.String())
	}
	seed := rand.Uint64() | 1 // distinguishes this run of the process from others, and is never zero
	electionConfig := election.Config{
		ID: cfg.Name, Incarnation: seed, Seed: seed, Replicas: cfg.Replicas, Voters: electors.names, Timing: cfg.Timing, VIPs: names,
		SpreadDelay: cfg.SpreadDelay, Digests: digests(cfg.Configured), ReplicatesConntrack: true,
		PreviousRun: cfg.loadElectionState(log), LongestPreviousLease: cfg.SlowestLease,
		PreviousVoters: electors.previous, LongestLease: cfg.LongestLease, Tick: boottime.Tick(),
	}
	o.spreadSlot = electionConfig.SpreadTurn()
	machine, err := election.New(electionConfig, boottime.Now())
	if err != nil {
		return nil, err
	}
	o.electionLoop = &electionLoop{
		messenger: cfg.Gossip, leaseApplier: o.leaseApplier, now: boottime.Now, log: log, vips: o.watch.vips(),
		eligibility: o.watch.changes, steps: make(chan func()), ended: make(chan struct{}),
		machine: machine, transitions: map[string]map[string]uint64{},
		id: cfg.Name, electors: electors, runHealthChecks: cfg.RunHealthChecks, nonVoters: map[string]time.Time{},
		history: election.NewHistory(names, periodsKept, o.started),
		records: map[string]*election.Record{}, metrics: cfg.Metrics, mirror: cfg.Mirror,
	}
	o.leaseApplier.giveUp = o.electionLoop.giveUpFunc(o.watch.setIneligibleFor)
	for _, name := range names {
		o.electionLoop.record(name)
		cfg.Metrics.InitLeaseMargin(name)
	}
	return o, nil
}

// digests returns a hash of each VIP's flag. Gateways compare them, so the text of a flag must not change between releases.
func digests(vips []vip.VIP) map[string]uint64 {
	all := map[string]uint64{}
	for _, v := range vips {
		all[v.Addr.String()] = uint64(crc32.ChecksumIEEE([]byte(v.String())))
	}
	return all
}

// Start installs the fence, which at first blocks all VIPs, and removes what an earlier run left.
func (o *Owner) Start(ctx context.Context) (err error) {
	all, anchors := o.watch.fencedAddrs(), map[netip.Addr]netip.Addr{}
	for _, v := range o.cfg.VIPs {
		if v.Anchor.IsValid() {
			anchors[v.Anchor] = v.Addr
		}
	}
	o.cfg.Fence.SetAnchors(anchors)
	// Find the VIPs whose address some host already uses.
	o.updateOccupied()
	// Install the fence at ordinary priority: no VIP is held yet, and the nftables transaction must not take the CPU from other
	// hosts' packets.
	priority.Ordinary(func() { err = o.cfg.Fence.Install(ctx, all, o.lease) })
	if err != nil {
		return err
	}
	stale, err := o.cfg.Host.Reap(all) // removes the addresses that a dead process has left
	if err != nil {
		return fmt.Errorf("remove VIPs that an earlier run left on this host: %w", err)
	}
	if len(stale) > 0 {
		o.log.Warn("removed VIPs that an earlier run left on this host", "vips", stale)
	}
	for _, a := range o.announcers.all {
		if err := a.Start(ctx); err != nil {
			return err
		}
	}
	return nil
}

// Run takes part in the election. When stop ends, it hands the VIPs over and returns. When ctx ends, it releases them
// at once and returns.
func (o *Owner) Run(ctx, stop context.Context) error {
	ctx, leave := context.WithCancel(ctx)
	defer leave()
	// The tasks end in this order: first the election, then the gossip and the lease applier, which the election needs in order
	// to resign, and last the announcers.
	untilElectionEnds, endElection := context.WithCancel(context.WithoutCancel(ctx))
	defer endElection()
	untilApplierEnds, endLeaseApplier := context.WithCancel(context.WithoutCancel(ctx))
	defer endLeaseApplier()
	tasks := []task.Task{
		// This task hands VIPs over: away from a fault, to spread them evenly, and when a VIP's node= no longer matches this
		// node. Once stop ends, it hands over the rest, and then cancels ctx.
		{Name: "moves", Priority: priority.Urgent, Run: func(ctx context.Context) error {
			defer leave()
			stop, end := untilEitherEnds(stop, ctx)
			defer end()
			var moving sync.WaitGroup
			moving.Go(func() { o.handOverWhileImpaired(ctx, stop) })
			moving.Go(func() { o.spread(ctx, stop) })
			moving.Go(func() { o.followSelection(ctx, stop) })
			if moving.Wait(); ctx.Err() == nil {
				o.leave(ctx)
			}
			return nil
		}},
		{Name: "gossip", Priority: priority.Urgent, Run: func(context.Context) error {
			// If the port is in use, the error names the process that has it.
			gossipErr := o.cfg.Gossip.Run(untilElectionEnds)
			return portowner.PortTaken(portowner.PortTaken(gossipErr, "udp", o.cfg.GossipPort), "tcp", o.cfg.GossipPort)
		}},
		{Name: "keeper", Priority: priority.Urgent, Run: func(context.Context) error {
			defer endLeaseApplier()
			return o.leaseApplier.run(untilElectionEnds)
		}},
		{
			Name: "fence", Priority: priority.Urgent,
			Run: func(context.Context) error { return o.cfg.Fence.Follow(untilElectionEnds, o.log) },
		},
		{Name: "addresses", Priority: priority.Urgent, Run: func(context.Context) error {
			return o.cfg.Host.WatchRemovals(untilElectionEnds, o.watch.fencedAddrs(), o.log, o.leaseApplier.reclaimMissing)
		}},
		{Name: "interfaces", Priority: priority.Ordinary, Run: func(ctx context.Context) error {
			if o.cfg.VoteOnly {
				return nil
			}
			return o.cfg.Host.Prepare(ctx, o.cfg.VIPs, o.log) // creates and repairs the device that gets the VIPs' addresses
		}},
		{Name: "election", Priority: priority.Urgent, Run: func(ctx context.Context) error {
			defer endElection()
			return o.electionLoop.run(ctx)
		}},
		{Name: "election state", Priority: priority.Ordinary, Run: o.keepElectionStateSaved},
		{Name: "eligibility", Priority: priority.Urgent, Run: func(ctx context.Context) error {
			ctx, end := untilEitherEnds(ctx, stop)
			defer end()
			return o.watch.run(ctx, o.updateOccupied)
		}},
		{Name: "holders", Priority: priority.Urgent, Run: task.Infallible(func(ctx context.Context) {
			o.electionLoop.follow(ctx, func() {
				// A VIP that a Node lists counts as that Node's own address, unless the VIP has been held there. A new holder can
				// therefore change whether this gateway is eligible.
				o.watch.kick.Kick()
				o.updateExclusions(nil)
				o.cfg.OnHolderChange()
			})
		})},
	}
	for _, a := range o.announcers.all {
		tasks = append(tasks, task.Task{
			Name: "announcer", Priority: priority.Urgent, Run: func(context.Context) error { return a.Run(untilApplierEnds) },
		})
	}
	err := task.RunTasks(ctx, tasks)
	// Leases grow on hosts that pause, so this gateway's last vote may bind it for longer than Timing.Lease. The next process may
	// not know that, and would wait only Timing.Lease before it votes. So wait out the difference here.
	o.electionLoop.mu.Lock()
	exitAt := o.electionLoop.machine.ExitAt()
	o.electionLoop.mu.Unlock()
	time.Sleep(exitAt - boottime.Now())
	return err
}

// untilEitherEnds returns a context that ends with a or with b.
func untilEitherEnds(a, b context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(a)
	stop := context.AfterFunc(b, cancel)
	return ctx, func() { stop(); cancel() }
}

// leave hands over all held VIPs, and waits until no more packets arrive for them. The caller releases the VIPs that no
// gateway takes in time.
func (o *Owner) leave(ctx context.Context) {
	var all sync.WaitGroup
	for _, s := range o.electionLoop.states() {
		addr := o.electionLoop.vips[s.VIP].Addr
		if s.Role != election.Holder {
			o.electionLoop.setIneligible(addr, "stopping")
			continue
		}
		all.Go(func() {
			if _, err := o.checkAndHandOver(ctx, addr, successorChoice{leaving: true}); err != nil {
				o.log.Warn("no successor, the VIP is released", "vip", addr, "error", err)
			}
			o.electionLoop.setIneligible(addr, "stopping")
		})
	}
	all.Wait()
	for _, a := range o.announcers.all {
		all.Go(func() { a.Drain(ctx) }) // returns when the network no longer needs this host
	}
	all.Wait()
}

// fenceInterface makes the fence also filter outgoing announcements on an interface. It runs at normal thread priority, so that
// the nftables transaction does not take the CPU from packets.
func (o *Owner) fenceInterface(ctx context.Context, iface string) (err error) {
	priority.Ordinary(func() { err = o.cfg.Fence.Guard(ctx, iface) })
	return err
}

// Learn passes on the cluster state that concerns the VIPs: this Node's labels, and the Nodes that list a VIP as their address.
// routeVIPs has the VIPs that routes use.
func (o *Owner) Learn(nodes []cluster.Node, routeVIPs []netip.Addr) {
	o.updateExclusions(nodes) // a VIP's option node= may exclude this gateway by its Node's labels
	for _, addr := range o.Occupied() {
		// Another host has this address. If no route uses the VIP (it is spare), mark it as never announced. Otherwise the next
		// route to use the VIP would take the address from that host.
		if o.listings.isSpare(addr) {
			o.setAnnounced(addr, false)
		}
	}
	o.listings.learn(nodes, vip.Addrs(o.cfg.VIPs), routeVIPs)
	o.watch.occupied.update()
	o.watch.kick.Kick()
}

// OnInterfaceChange registers tell, which is called when a VIP's interface has appeared, disappeared or changed. tell must not
// block. Register it before Run.
func (o *Owner) OnInterfaceChange(tell func()) {
	o.watch.onInterfaceChange = append(o.watch.onInterfaceChange, tell)
}

// SetRulesApplied tells the Owner whether a VIP's SNAT rules are in the kernel. This gateway holds no VIP without them.
func (o *Owner) SetRulesApplied(addr netip.Addr, is bool) { o.watch.setRulesApplied(addr, is) }
