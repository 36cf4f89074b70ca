package gateway

import (
	"context"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/election"
	"github.com/sallyport/sallyport/host/boottime"
	"github.com/sallyport/sallyport/names/endpoint"
	"github.com/sallyport/sallyport/vip"
)

// tendNames resolves the partner names of a VIP while this replica holds it, and copies them from the holder otherwise.
// It ignores the VIPs of other gateway groups.
func (r *Replica) tendNames(ctx context.Context, addr netip.Addr) {
	i := slices.IndexFunc(r.cfg.VIPs, func(v vip.VIP) bool { return v.Addr == addr })
	if i < 0 {
		return
	}
	at := netip.AddrPortFrom(r.cfg.VIPs[i].Inside(), r.cfg.SNAT.NamesPort)
	from := r.nodeEnd(at.Addr().Is6())
	server := endpoint.Server{InForce: r.names.InForce, Heard: r.followers.heard, Log: r.log, Ask: func(ctx context.Context, vip netip.Addr, name string) error {
		return r.names.AskFor(ctx, vip, name, r.cfg.Resolver)
	}}
	ended := make(chan struct{})
	defer func() { <-ended }()
	go func() {
		defer close(ended)
		for ctx.Err() == nil {
			if err := server.Run(ctx, addr, at); err != nil {
				r.log.Error("nodes are not told the addresses of partners' names", "vip", addr, "error", err)
			}
			select {
			case <-ctx.Done():
			case <-time.After(listenRetryAfter):
			}
		}
	}()
	for ctx.Err() == nil {
		holds := func() bool { return r.electorate.State(addr).Role == election.Holder }
		changed, held := r.electorate.Changed(), holds()
		turn, end := context.WithCancel(ctx)
		go func() {
			for holds() == held && turn.Err() == nil {
				select {
				case <-changed:
					changed = r.electorate.Changed()
				case <-turn.Done():
				}
			}
			end()
		}()
		if held {
			r.names.Ask(turn, addr, r.cfg.Resolver)
		} else if from.IsValid() {
			holder := endpoint.NewClient(endpoint.Gateway, from, at)
			r.names.Follow(turn, addr, holder)
			holder.Close()
		}
		<-turn.Done()
		end()
	}
}

// listenRetryAfter is the pause before another try at a port that was in use.
const listenRetryAfter = 10 * time.Second

// nodeEnd returns this node's address of a family, as other nodes know it.
func (r *Replica) nodeEnd(v6 bool) netip.Addr {
	snap, _ := r.view.Snapshot()
	return snap.End(r.cfg.NodeName, r.cfg.NodeIP, v6)
}

// followers records, by VIP, when each agent last fetched the names.
type followers struct {
	mu sync.Mutex
	at map[netip.Addr]map[netip.Addr]time.Time
}

func (f *followers) heard(vip, agent netip.Addr) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.at == nil {
		f.at = map[netip.Addr]map[netip.Addr]time.Time{}
	}
	if f.at[vip] == nil {
		f.at[vip] = map[netip.Addr]time.Time{}
	}
	f.at[vip][agent] = time.Now()
}

func (f *followers) silent(vip netip.Addr, node []netip.Addr) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return !slices.ContainsFunc(node, func(a netip.Addr) bool { return time.Since(f.at[vip][a]) < endpoint.Silence })
}

// followerProblems reports the nodes whose agents do not follow the names of a VIP that this replica holds. Their pods
// reach the partner with the node's address.
func (r *Replica) followerProblems(plan cluster.Plan) (problems []cluster.Problem) {
	snap, _ := r.view.Snapshot()
	addrs := map[string][]netip.Addr{}
	for _, n := range snap.Nodes {
		addrs[n.Name] = n.Addrs
	}
	for i, route := range plan.Routes {
		state := r.electorate.State(route.VIP)
		if len(route.Hosts) == 0 || state.Role != election.Holder || boottime.Now()-state.Since < endpoint.Silence {
			continue
		}
		var silent []string
		for _, p := range plan.Pods {
			if slices.Contains(p.Routes, i) && !slices.Contains(silent, p.Node) && r.followers.silent(route.VIP, addrs[p.Node]) {
				silent = append(silent, p.Node)
			}
		}
		if slices.Sort(silent); len(silent) > 0 {
			problems = append(problems, cluster.NodesWithoutNames(route.Name, route.VIP, r.cfg.SNAT.NamesPort, silent))
		}
	}
	return problems
}
