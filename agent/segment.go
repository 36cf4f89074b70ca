package agent

import (
	"context"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/tunnel/vxlan"
	"github.com/sallyport/sallyport/host/status"
	"github.com/sallyport/sallyport/host/task"
	"github.com/sallyport/sallyport/internal/netfilter"
	"github.com/sallyport/sallyport/internal/reconcile"
	"github.com/sallyport/sallyport/vip"
	"github.com/sallyport/sallyport/vip/layer2"
	"github.com/sallyport/sallyport/vip/segment"
)

// Segment configures how a node joins the gateways' segment, the VXLAN network through which it reaches cloud VIPs. Those move
// by a cloud's API, and nodes cannot reach them through the ordinary network.
type Segment struct {
	Port uint16
	// Join lists the gateways as ADDR[:PORT] or by host name. Peers finds more of them, and may be nil.
	Join  []string
	Peers Peers
}

// Peers finds the hosts of all gateways.
type Peers interface {
	Run(ctx context.Context, set func([]netip.Addr)) error
	Problems() []cluster.Problem
}

// segmentEndpoint keeps this node on the segment, and routes the cloud VIPs into it. ARP or NDP then finds their holders, so a
// failover works even while the agent is down.
type segmentEndpoint struct {
	cfg          Config
	view         func() (cluster.Snapshot, bool)
	log          *slog.Logger
	segment      *segment.Segment // nil without a cloud VIP
	loop         *reconcile.Loop
	membersCache cluster.Memo[segment.Members] // caches the members until the view's nodes change; only apply uses it

	mu                  sync.Mutex
	fromJoin, fromPeers []netip.Addr // the gateways' addresses, from Segment.Join and from Segment.Peers
}

func newSegmentEndpoint(cfg Config, routes *vxlan.Applier, view func() (cluster.Snapshot, bool), log *slog.Logger) (e *segmentEndpoint, err error) {
	e = &segmentEndpoint{cfg: cfg, view: view, log: log}
	e.loop = reconcile.New("segment", log, e.apply)
	e.loop.Resync = time.Second
	e.loop.Failure = "cannot set up the gateways' segment, will retry"
	if vips := slices.DeleteFunc(slices.Clone(cfg.VIPs), func(v vip.VIP) bool { return !v.Cloud }); len(vips) > 0 {
		e.segment, err = segment.Open(segment.Config{
			Program: segment.Agent, Local: cfg.NodeIP, Port: cfg.Segment.Port, VNI: cfg.Tunnel.VNI, VIPs: vips, Routes: routes,
		})
	}
	return e, err
}

func (e *segmentEndpoint) run(ctx context.Context, h *layer2.Host) error {
	if e.segment == nil {
		if err := segment.Remove(segment.Agent); err != nil {
			e.log.Warn("cannot leave the gateways' segment", "error", err)
		}
		return nil
	}
	tasks := []task.Task{{Name: "segment", Run: e.loop.RunNow}, {Name: "join", Run: task.Infallible(func(ctx context.Context) {
		e.lookUp(ctx)
		reconcile.Every(ctx, lookUpEvery, e.lookUp)
	})}}
	tasks = append(tasks, task.Task{Name: "segment watch", Run: func(ctx context.Context) error {
		return e.segment.Watch(ctx, h, e.log, e.loop.Kick)
	}})
	if peers := e.cfg.Segment.Peers; peers != nil {
		tasks = append(tasks, task.Task{Name: "peers", Run: func(ctx context.Context) error {
			return peers.Run(ctx, func(fromPeers []netip.Addr) { e.setGateways(&e.fromPeers, fromPeers) })
		}})
	}
	return task.RunTasks(ctx, tasks)
}

// lookUpEvery is how often the host names in --join are resolved.
const lookUpEvery = 30 * time.Second

func (e *segmentEndpoint) lookUp(ctx context.Context) {
	var fromJoin []netip.Addr
	for _, name := range e.cfg.Segment.Join {
		if withoutPort, _, err := net.SplitHostPort(name); err == nil {
			name = withoutPort
		}
		// A failed lookup is tolerable. Segment.Apply keeps the VXLAN device's FDB entries of all the cluster's nodes, so a gateway
		// on one of them stays reachable if it was found before.
		addrs, _ := net.DefaultResolver.LookupNetIP(ctx, "ip", strings.Trim(name, "[]"))
		fromJoin = append(fromJoin, addrs...)
	}
	e.setGateways(&e.fromJoin, fromJoin)
}

func (e *segmentEndpoint) setGateways(list *[]netip.Addr, addrs []netip.Addr) {
	e.mu.Lock()
	*list = addrs
	e.mu.Unlock()
	e.loop.Kick()
}

// apply updates the segment's members. It waits for the first view of the cluster state, because the segment drops the packets of
// non-members, and an empty list of nodes would lock out all nodes.
func (e *segmentEndpoint) apply(context.Context) error {
	snap, known := e.view()
	if !known {
		return nil
	}
	e.mu.Lock()
	gateways := slices.Concat(e.fromJoin, e.fromPeers)
	e.mu.Unlock()
	m := e.membersCache.Of(func() (m segment.Members) {
		m.Nodes, m.Sources, _ = segment.NodesOf(snap, e.cfg.NodeName, e.cfg.NodeIP)
		return m
	}, snap.Nodes)
	for _, a := range gateways {
		if a = a.Unmap(); a != e.cfg.NodeIP && a.Is4() == e.cfg.NodeIP.Is4() {
			m.Gateways = append(m.Gateways, a)
		}
	}
	m.Gateways = cluster.SortedAddrs(m.Gateways)
	_, err := e.segment.Apply(m)
	return err
}

// describe adds the segment's drop counter and problems to the agent's status.
func (e *segmentEndpoint) describe(s *status.Status, _ cluster.Plan) {
	if e.segment == nil {
		return
	}
	if refused, err := e.segment.Refused(); err == nil && s.Dropped != nil {
		s.Dropped[segment.Refused] = netfilter.Counts(refused)
	}
	if peers := e.cfg.Segment.Peers; peers != nil { // SortProblems also removes duplicates: the status may have these already
		s.Problems = cluster.SortProblems(append(s.Problems, peers.Problems()...))
	}
	if err := e.loop.Err(); err != nil {
		s.Problems = append(s.Problems, cluster.SegmentNotSetUp.On(cluster.KindInterface.Named(vip.SegmentOf(e.cfg.VIPs)),
			"cannot set up the gateways' segment: "+strings.ReplaceAll(err.Error(), "\n", "; ")))
	}
}
