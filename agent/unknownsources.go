package agent

import (
	"context"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/steer"
	"github.com/sallyport/sallyport/host/task"
	"github.com/sallyport/sallyport/internal/reconcile"
)

const (
	readDropsEvery = 10 * time.Second
	// persistentRounds is how many readings of the counter must show new drops before those are a problem.
	persistentRounds = 3
	// quietRounds is how many readings in a row must show no new drop to clear the problem.
	quietRounds = 6
)

// dropWatch watches a drop counter to notice that the node keeps dropping packets from unknown source addresses. The first
// packets of a new pod are dropped too, until the agent knows the pod. That is no fault, so a change of the known addresses
// restarts the count.
type dropWatch struct {
	mu      sync.Mutex
	known   []netip.Addr // the addresses of the node's pods at the last reading
	dropped uint64       // the counter at the last reading
	rounds  int          // readings that showed new drops
	quiet   int          // readings since the last drop
}

// count records one reading of the drop counter, with the addresses of the node's pods at that time.
func (s *dropWatch) count(dropped uint64, known []netip.Addr) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.quiet++
	if dropped > s.dropped {
		s.rounds++
		s.quiet = 0
	}
	if s.quiet >= quietRounds || !slices.Equal(known, s.known) {
		s.rounds = 0
	}
	s.dropped = dropped
	s.known = known
}

func (s *dropWatch) persistent() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.rounds >= persistentRounds
}

func (s *dropWatch) problems(node string) []cluster.Problem {
	if !s.persistent() {
		return nil
	}
	return []cluster.Problem{cluster.UnknownSender.On(cluster.KindNode.Named(node),
		"keeps dropping packets to routes' destinations from addresses in its pod CIDR that no Pod has ("+steer.UnknownPod+"): "+
			"on a plain host, add a Pod for the container or its subnet; otherwise check the agent's --source and --pod-cidr")}
}

// unknownSourcesPart reports lasting drops of packets from unknown pod addresses, and from a gateway that is missing from
// --outside-gateways. Such a gateway runs outside the cluster, and cannot tell that nodes drop its tunnel packets. The counters
// are polled, because the kernel sends no event for them.
func (a *Agent) unknownSourcesPart() part {
	var pods, gateways dropWatch
	count := func(ctx context.Context) {
		dropped, err := a.filter.Counters(ctx)
		// planned is false until the agent has the cluster state. An error from Counters is left for Status to report.
		if want := a.wanted.Load(); err == nil && want.planned {
			pods.count(dropped[steer.UnknownPod].Packets, cluster.SortedAddrs(cluster.AddrsOf(want.view.Pods)))
		}
		// Outside has the gateways of --outside-gateways.
		if err == nil && len(a.cfg.Outside) > 0 {
			gateways.count(dropped[steer.UnknownGateway].Packets, nil)
		}
	}
	problems := func() []cluster.Problem {
		found := pods.problems(a.cfg.NodeName)
		if gateways.persistent() {
			found = append(found, cluster.UnknownGateway.OnField(cluster.KindNode.Named(a.cfg.NodeName), "--outside-gateways",
				"the node keeps dropping tunnel packets from an unlisted address ("+steer.UnknownSender+"): "+
					"list each gateway's address, and allow no NAT between gateways and nodes"))
		}
		return found
	}
	return part{
		Tasks: []task.Task{{
			Name: "unknown sources",
			Run:  task.Infallible(func(ctx context.Context) { reconcile.Every(ctx, readDropsEvery, count) }),
		}},
		Problems: sources{problems},
	}
}
