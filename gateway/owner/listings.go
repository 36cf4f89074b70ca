package owner

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sync"

	"github.com/sallyport/sallyport/cluster"
)

// nodeListings distinguishes a VIP that is a Node's own address from one that the Node lists only because a gateway on
// it held the VIP: cloud providers list whatever they find on a host's interfaces.
type nodeListings struct {
	// holds reports whether a gateway on the node holds the VIP now.
	holds func(vip netip.Addr, n cluster.Node) bool

	mu    sync.Mutex
	nodes map[netip.Addr]cluster.Node // the Node that lists each VIP
	held  map[listing]bool            // a gateway on the node was seen to hold the VIP
}

type listing struct {
	vip  netip.Addr
	node string
}

// learn records which Nodes of a view list a VIP.
func (l *nodeListings) learn(nodes []cluster.Node, vips []netip.Addr) {
	listed := map[netip.Addr]cluster.Node{}
	for _, n := range nodes {
		for _, a := range n.Addrs {
			if slices.Contains(vips, a) {
				listed[a] = n
			}
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.nodes = listed
}

// owner returns the Node whose own address the VIP is, or "".
func (l *nodeListings) owner(vip netip.Addr) string {
	l.mu.Lock()
	n, listed := l.nodes[vip]
	l.mu.Unlock()
	if !listed || l.wasHeldOn(vip, n.Name) {
		return ""
	}
	return n.Name
}

// wasHeldOn reports whether a gateway on the node was seen to hold the VIP.
func (l *nodeListings) wasHeldOn(vip netip.Addr, node string) bool {
	l.mu.Lock()
	n, seen := l.nodes[vip], l.held[listing{vip, node}]
	l.mu.Unlock()
	if seen || n.Name != node || !l.holds(vip, n) {
		return seen
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.held[listing{vip, node}] = true
	return true
}

func (l *nodeListings) problems() (problems []cluster.Problem) {
	l.mu.Lock()
	listed := slices.SortedFunc(maps.Keys(l.nodes), netip.Addr.Compare)
	l.mu.Unlock()
	for _, addr := range listed {
		if node := l.owner(addr); node != "" {
			problems = append(problems, cluster.Problem{
				Object: cluster.KindVIP.Named(addr.String()), Field: "--vip", Reason: cluster.Misconfigured,
				Message: fmt.Sprintf("%s is %s: choose an unused address on the gateways' layer 2 network", addr, ofNode(node)),
			})
		}
	}
	return problems
}

func ofNode(node string) string {
	return "an address of Node " + node + ", so no gateway holds it (that would cut the node off)"
}

// holdsOn implements nodeListings.holds.
func (o *Owner) holdsOn(vip netip.Addr, n cluster.Node) bool {
	holder := o.electorate.State(vip).Holder
	if holder == o.cfg.Name {
		return n.Name == o.cfg.NodeName
	}
	for _, m := range o.cfg.Gossip.Members() {
		if holder != "" && m.Name == holder {
			return slices.Contains(n.Addrs, m.Addr.Addr())
		}
	}
	return false
}

// foreign returns why an address is another host's own, according to the view or to the gateway on that host. It
// returns "" if the address is not.
func (o *Owner) foreign(addr netip.Addr) string {
	if node := o.listings.owner(addr); node != "" && node != o.cfg.NodeName {
		return ofNode(node)
	}
	if owner := o.electorate.State(addr).Owner; owner != "" {
		return "the host address of gateway " + owner
	}
	return ""
}
