package admit

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/agent/podlinks"
	"github.com/sallyport/sallyport/agent/podports"
	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/bpf/cilium"
	"github.com/sallyport/sallyport/datapath/steer"
	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/internal/netfilter/nft"
	"github.com/sallyport/sallyport/internal/netfilter/nft/wire"
)

var quiet = slog.New(slog.DiscardHandler)

// guard loads the table that confines all bystanders until the agent's next apply. Unless an agent runs, it also adapts what else
// the agent keeps in the kernel.
func (a *admission) guard(ctx context.Context, bystanders []netip.Addr) error {
	filter, err := nft.New(quiet)
	if err != nil {
		return err
	}
	wiring, err := podlinks.New(nil, quiet).Wiring(nil)
	if err != nil {
		return err
	}
	s := a.verdict.settings
	caught := steer.NewCaught()
	for _, node := range a.verdict.nodes(bystanders) {
		table := node.BystanderGuard(s.SegmentPort, wiring.PodInterfaces)
		// A kernel that rejects the rules has never had the agent's either. The agent reports that.
		if err := filter.Apply(ctx, table); err != nil && !wire.Unsupported(err) {
			return err
		}
		caught.Add(node, cluster.Hairpin{}, steer.Responses{})
	}
	// Beside Cilium, packets reach that table only through BPF programs. Their maps must stay as they are if an agent has had rules.
	needsPrograms := s.BPFDir != "" && a.conf.ReadRules().Boot == "" && nft.LacksChain(steer.TableName, steer.PoolProbe)
	unlock, err := a.conf.LockOutAgent()
	switch {
	case errors.Is(err, unix.EWOULDBLOCK) && needsPrograms:
		return errors.New("the agent is starting")
	case errors.Is(err, unix.EWOULDBLOCK): // the agent reads the note
		return nil
	case err != nil:
		return err
	}
	defer unlock()
	if needsPrograms {
		return cilium.New(s.BPFDir, s.Tunnel, s.SegmentPort, quiet).Apply(caught, nil)
	}
	return a.adaptAgentsTables(wiring)
}

// adaptAgentsTables keeps the new bystander from its neighbours' addresses, and exempts it from the hold on unknown pods.
func (a *admission) adaptAgentsTables(wiring podlinks.Wiring) error {
	if err := podports.CheckPorts(wiring); err != nil {
		return err
	}
	if a.arrival.UID == "" && !a.verdict.listed { // a running agent holds such a container too
		return nil
	}
	return nft.AddAddrs(steer.KnownPodSet, a.pod.Addrs, steer.TableName, steer.FallbackName)
}

// nodes describes the node in each address family that the bystanders have.
func (v *verdict) nodes(bystanders []netip.Addr) (nodes []steer.Node) {
	s := v.settings
	view := v.view.WithBlocks(s.Blocks)
	view.Pods = nil
	view.Internal = slices.Concat(view.Internal, s.Internal)
	view.PodPool = s.PodPool
	view.Names = s.Names
	plan, _ := cluster.Build(view, nil)
	plan.Peers = cluster.SortedAddrs(slices.Concat(plan.Peers, s.Outside))
	for _, family := range inet.Families {
		node := steer.Node{Tunnel: s.Tunnel, Family: family, Plan: plan.Of(family), HolderAPIPort: s.HolderAPIPort, Inlets: s.BPFDir != ""}
		node.Pods = node.Pods.WithKnown(bystanders, family)
		if len(node.Pods.Known) == 0 {
			continue
		}
		for _, vip := range node.Plan.VIPs {
			node.VIPs = append(node.VIPs, tunnel.PolicyRoute{Remote: tunnel.Remote{VIP: vip, Inside: cmp.Or(s.Insides[vip], vip)}})
		}
		node.Holds = cluster.NodeView{Snapshot: view, Family: family, Plan: node.Plan, PodRanges: node.Pods}.Holds()
		nodes = append(nodes, node)
	}
	return nodes
}
