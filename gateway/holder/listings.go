package holder

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sync"

	"github.com/sallyport/sallyport/cluster"
)

// nodeListings tracks the VIPs that appear in a Node's status.addresses. That has one of two causes:
//   - The VIP is the Node's own address. That is a misconfiguration, and no gateway may hold the VIP.
//   - A gateway on the node has held the VIP, and a cloud provider has listed every address that it found on the interfaces. A
//     kubelet can even list a VIP in place of the node's address, as that of Talos does with a routed IPv6 VIP.
//
// It tells them apart by whether a gateway on that node was ever seen to hold the VIP.
type nodeListings struct {
	// isHeldOn reports whether a gateway on the node holds the VIP now.
	isHeldOn func(vip netip.Addr, n cluster.Node) bool

	mu        sync.Mutex
	nodes     map[netip.Addr]cluster.Node // the Node that lists each VIP
	allNodes  []cluster.Node
	routeVIPs []netip.Addr     // the VIPs that routes use
	everHeld  map[listing]bool // a gateway on the node was seen to hold the VIP
}

type listing struct {
	vip  netip.Addr
	node string
}

// learn records which of the cluster's Nodes list one of vips, and the VIPs that routes use.
func (l *nodeListings) learn(nodes []cluster.Node, vips, routeVIPs []netip.Addr) {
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
	l.allNodes = nodes
	l.routeVIPs = routeVIPs
}

func (l *nodeListings) isUsed(vip netip.Addr) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Contains(l.routeVIPs, vip)
}

// isSpare reports whether no route uses the VIP. It is false until learn has been called.
func (l *nodeListings) isSpare(vip netip.Addr) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.nodes != nil && !slices.Contains(l.routeVIPs, vip)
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

// isNodeOf reports whether the gateway at gatewayAddr runs on the Node n, which lists the VIP. Normally n then lists gatewayAddr
// too. But the VIP may have replaced that address. So n also counts if it lists only the VIP, and no other Node lists
// gatewayAddr.
func (l *nodeListings) isNodeOf(n cluster.Node, vip, gatewayAddr netip.Addr) bool {
	lists := func(n cluster.Node) bool { return slices.Contains(n.Addrs, gatewayAddr) }
	l.mu.Lock()
	defer l.mu.Unlock()
	return lists(n) || (listsOnlyVIP(n, vip) && !slices.ContainsFunc(l.allNodes, lists))
}

// listsOnlyVIP reports whether the Node has no other address of the VIP's family.
func listsOnlyVIP(n cluster.Node, vip netip.Addr) bool {
	return !slices.ContainsFunc(n.Addrs, func(a netip.Addr) bool { return a != vip && a.Is6() == vip.Is6() })
}

// wasHeldOn reports whether a gateway on the node was seen to hold the VIP. It also checks whether one holds it now, and
// remembers that.
func (l *nodeListings) wasHeldOn(vip netip.Addr, node string) bool {
	l.mu.Lock()
	n, seen := l.nodes[vip], l.everHeld[listing{vip, node}]
	l.mu.Unlock()
	if seen || n.Name != node || !l.isHeldOn(vip, n) {
		return seen
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.everHeld[listing{vip, node}] = true
	return true
}

func (l *nodeListings) problems() (problems []cluster.Problem) {
	l.mu.Lock()
	listed := l.nodes
	l.mu.Unlock()
	for _, addr := range slices.SortedFunc(maps.Keys(listed), netip.Addr.Compare) {
		if node := l.owner(addr); node != "" {
			problems = append(problems, cluster.VIPIsHostAddress.OnField(cluster.KindVIP.Named(addr.String()), "--vip", fmt.Sprintf(
				"%s is %s: choose an unused address on the gateways' layer 2 network", addr, nodeAddressReason(node))))
		} else if n := listed[addr]; listsOnlyVIP(n, addr) {
			problems = append(problems, cluster.KubeletTookVIP.On(cluster.KindVIP.Named(addr.String()), fmt.Sprintf(
				"the kubelet of Node %s has taken the VIP for the node's address, so replies do not reach that node's pods: "+
					"give that kubelet --node-ip, or on Talos set machine.kubelet.nodeIP.validSubnets", n.Name)))
		}
	}
	return problems
}

func nodeAddressReason(node string) string {
	return "an address of Node " + node + ", so no gateway holds it (that would cut the node off)"
}

// holdsOn implements nodeListings.isHeldOn.
func (o *Owner) holdsOn(vip netip.Addr, n cluster.Node) bool {
	holder := o.electionLoop.State(vip).Holder
	if holder == o.cfg.Name {
		return n.Name == o.cfg.NodeName
	}
	for _, m := range o.cfg.Gossip.Members() {
		if holder != "" && m.Name == holder {
			return o.listings.isNodeOf(n, vip, m.Addr.Addr())
		}
	}
	return false
}
