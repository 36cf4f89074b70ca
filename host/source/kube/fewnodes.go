package kube

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"

	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/internal/netfilter"
)

// fewNodes watches only an agent's own Node and those of the gateways, which are the only senders of tunnel packets to it.
// That spares the API server of a large cluster. At any sign that these Nodes are not enough, the source watches all Nodes
// until the process ends.
type fewNodes struct {
	selector      string         // the label selector of the gateways' Nodes
	mayMatchNone  bool           // the selector need not match a Node, because gateways run outside the cluster
	internal      []netip.Prefix // --internal-cidr, which must cover all nodes and pods
	own, gateways *table[cluster.Node]

	needAll chan struct{}          // closed by switchToAll
	fault   atomic.Pointer[string] // set before needAll is closed; "": nothing is wrong
}

// WatchFewNodes makes an agent's source follow only its own Node and those with the labels. The internal CIDRs stand in
// for the addresses and pod CIDRs of the others. Call it before Run.
func (s *Source) WatchFewNodes(selector string, internal []netip.Prefix) error {
	if _, err := labels.Parse(selector); err != nil {
		return fmt.Errorf("%w: give a label selector such as role=egress", err)
	}
	s.few = &fewNodes{
		selector: selector, mayMatchNone: s.WithOutsideGateways, internal: internal, needAll: make(chan struct{}),
		own: newTable(s.nodes.kind, s.changed, s.nodes.convert), gateways: newTable(s.nodes.kind, s.changed, s.nodes.convert),
	}
	return nil
}

// AlwaysWatchesAllNodes is false after WatchFewNodes.
func (s *Source) AlwaysWatchesAllNodes() bool { return s.few == nil }

// SawUnknownSender tells the source that its node has dropped tunnel packets from an unknown sender. That may be a gateway on an
// unwatched Node, so the source starts to watch all Nodes.
func (s *Source) SawUnknownSender() {
	if s.few != nil {
		s.few.switchToAll("tunnel packets came from an unknown address: check that the selector matches every gateway's Node")
	}
}

// switchToAll switches to watching all Nodes. fault is the misconfiguration to report, or "".
func (f *fewNodes) switchToAll(fault string) {
	if f.fault.CompareAndSwap(nil, &fault) {
		close(f.needAll)
	}
}

// followNodes watches the few Nodes or all Nodes, until the context ends.
func (s *Source) followNodes(ctx context.Context, all resource) {
	if f := s.few; f != nil {
		own, gateways := all, all
		own.fields = fields.OneTermEqualSelector("metadata.name", s.node).String()
		gateways.labels = f.selector
		var reflectors sync.WaitGroup
		defer reflectors.Wait()
		reflectors.Go(func() { follow(ctx, own, f.own, s.client.watchErrors) })
		reflectors.Go(func() { follow(ctx, gateways, f.gateways, s.client.watchErrors) })
		select {
		case <-ctx.Done():
			return
		case <-f.needAll:
		}
	}
	follow(ctx, all, s.nodes, s.client.watchErrors)
}

// nodeValues returns the Nodes that the source follows, and the problems with them. The bool is false until they have been read.
func (s *Source) nodeValues() ([]cluster.Node, []cluster.Problem, bool) {
	nodes, problems, read := s.nodes.values()
	switch {
	case s.few == nil:
	case !read: // the watch of all Nodes has not begun, or has not listed them yet
		return s.few.values()
	case *s.few.fault.Load() != "": // all Nodes have been read, so switchToAll has set fault
		problems = append(slices.Clip(problems), cluster.GatewayNodesIgnored.OnField(cluster.KindNode.Named(s.node),
			"--gateway-nodes",
			"the agent watches all Nodes, because "+*s.few.fault.Load()+", and restart the agent"))
	}
	return nodes, problems, read
}

// values is nodeValues for the few Nodes. If they are not enough, it switches to all Nodes, and returns false.
func (f *fewNodes) values() ([]cluster.Node, []cluster.Problem, bool) {
	own, ownProblems, ownRead := f.own.values()
	gateways, problems, gatewaysRead := f.gateways.values()
	nodes := slices.Concat(own, gateways)
	switch uncoveredCIDRs := f.uncovered(nodes); {
	case !ownRead || !gatewaysRead:
	case len(own) == 0 && len(ownProblems) == 0:
		f.switchToAll("") // this node has no Node object, which another Problem reports
	case len(own) > 0 && slices.ContainsFunc(gateways, func(n cluster.Node) bool { return n.Name == own[0].Name }):
		f.switchToAll("") // this is a gateway's node, which exchanges packets with all nodes
	case len(gateways) == 0 && !f.mayMatchNone:
		f.switchToAll("no Node matched " + f.selector + ": label the gateways' Nodes")
	case len(uncoveredCIDRs) > 0:
		f.switchToAll(fmt.Sprintf("--internal-cidr lacks %s: add the CIDRs of all nodes and pods", uncoveredCIDRs[0]))
	default:
		return nodes, slices.Concat(ownProblems, problems), true
	}
	return nil, nil, false
}

// uncovered returns the nodes' addresses and pod CIDRs that are not in the internal CIDRs.
func (f *fewNodes) uncovered(nodes []cluster.Node) []netip.Prefix {
	var all []netfilter.Target
	for _, n := range nodes {
		for _, a := range n.Addrs {
			all = append(all, netfilter.Target{CIDR: netip.PrefixFrom(a, a.BitLen())})
		}
		for _, p := range n.PodCIDRs {
			all = append(all, netfilter.Target{CIDR: p})
		}
	}
	return netfilter.Cover(all, f.internal...) // the union of all, minus the internal CIDRs
}
