package agent

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host"
	"github.com/sallyport/sallyport/netfilter"
	"github.com/sallyport/sallyport/vip"
	"github.com/sallyport/sallyport/vip/layer2"
	"github.com/sallyport/sallyport/vip/segment"
)

// Segment configures a node's place on the gateways' segment, which it needs to reach cloud VIPs.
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

// segmentEnd keeps this node on the segment, and routes the cloud VIPs into it. ARP or NDP then finds their holders, so
// a failover needs no agent.
type segmentEnd struct {
	cfg     Config
	view    func() (cluster.Snapshot, bool)
	log     *slog.Logger
	segment *segment.Segment // nil without a cloud VIP

	mu            sync.Mutex
	joined, found []netip.Addr // the gateways by Join and by Peers
	failure       string
}

func newSegmentEnd(cfg Config, view func() (cluster.Snapshot, bool), log *slog.Logger) (e *segmentEnd, err error) {
	e = &segmentEnd{cfg: cfg, view: view, log: log}
	if vips := slices.DeleteFunc(slices.Clone(cfg.VIPs), func(v vip.VIP) bool { return !v.Cloud }); len(vips) > 0 {
		e.segment, err = segment.Open(segment.Config{Program: segment.Agent, Local: cfg.NodeIP, Port: cfg.Segment.Port, VNI: cfg.Tunnel.VNI, VIPs: vips})
	}
	return e, err
}

func (e *segmentEnd) run(ctx context.Context, h *layer2.Host) error {
	if e.segment == nil {
		if err := segment.Remove(segment.Agent); err != nil {
			e.log.Warn("cannot leave the gateways' segment", "error", err)
		}
		return nil
	}
	tasks := []host.Task{{Name: "segment", Run: every(time.Second, e.apply)}, {Name: "join", Run: every(lookUpEvery, e.lookUp)}}
	tasks = append(tasks, host.Task{Name: "segment watch", Run: func(ctx context.Context) error {
		return e.segment.Watch(ctx, h, e.log, func() { e.apply(ctx) })
	}})
	if peers := e.cfg.Segment.Peers; peers != nil {
		tasks = append(tasks, host.Task{Name: "peers", Run: func(ctx context.Context) error {
			return peers.Run(ctx, func(found []netip.Addr) { e.setGateways(ctx, &e.found, found) })
		}})
	}
	return host.RunTasks(ctx, tasks)
}

func every(interval time.Duration, do func(context.Context)) func(context.Context) error {
	return func(ctx context.Context) error {
		for tick := time.Tick(interval); ; {
			do(ctx)
			select {
			case <-ctx.Done():
				return nil
			case <-tick:
			}
		}
	}
}

// lookUpEvery is how often the host names in --join are resolved.
const lookUpEvery = 30 * time.Second

func (e *segmentEnd) lookUp(ctx context.Context) {
	var joined []netip.Addr
	for _, name := range e.cfg.Segment.Join {
		if withoutPort, _, err := net.SplitHostPort(name); err == nil {
			name = withoutPort
		}
		addrs, _ := net.DefaultResolver.LookupNetIP(ctx, "ip", strings.Trim(name, "[]")) // a known gateway stays in the kernel
		joined = append(joined, addrs...)
	}
	e.setGateways(ctx, &e.joined, joined)
}

func (e *segmentEnd) setGateways(ctx context.Context, list *[]netip.Addr, addrs []netip.Addr) {
	e.mu.Lock()
	*list = addrs
	e.mu.Unlock()
	e.apply(ctx)
}

// apply does nothing before there is a view: without the nodes, it would lock them out.
func (e *segmentEnd) apply(context.Context) {
	snap, known := e.view()
	if e.segment == nil || !known {
		return
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	var m segment.Members
	for _, a := range slices.Concat(e.joined, e.found) {
		if a = a.Unmap(); a != e.cfg.NodeIP && a.Is4() == e.cfg.NodeIP.Is4() {
			m.Gateways = append(m.Gateways, a)
		}
	}
	m.Gateways = cluster.SortedAddrs(m.Gateways)
	m.Nodes, m.Sources, _ = segment.NodesOf(snap, e.cfg.NodeName, e.cfg.NodeIP)
	failure := ""
	if _, err := e.segment.Apply(m); err != nil {
		if failure = strings.ReplaceAll(err.Error(), "\n", "; "); failure != e.failure {
			e.log.Error("cannot set up the gateways' segment, will retry", "error", err)
		}
	}
	e.failure = failure
}

func (e *segmentEnd) describe(s *host.Status) {
	if e.segment == nil {
		return
	}
	if refused, err := e.segment.Refused(); err == nil && s.Dropped != nil {
		s.Dropped[segment.Refused] = netfilter.Counts(refused)
	}
	if peers := e.cfg.Segment.Peers; peers != nil { // its problems may duplicate the view's
		s.Problems = cluster.SortProblems(append(s.Problems, peers.Problems()...))
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.failure != "" {
		s.Problems = append(s.Problems, cluster.Problem{
			Object: cluster.KindInterface.Named(vip.SegmentDevice), Reason: cluster.Misconfigured, Message: fmt.Sprint("cannot set up the gateways' segment: ", e.failure),
		})
	}
}
