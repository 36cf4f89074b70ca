package doctor

import (
	"fmt"
	"math/bits"

	"github.com/sallyport/sallyport/cluster"
)

// These checks of `sallyport doctor` find the limits that a large cluster reaches.

// Size counts the objects in an agent's or gateway's cluster state. An agent reports only Nodes.
type Size struct {
	Nodes    int `json:"nodes"`
	Pods     int `json:"pods,omitempty"`
	Selected int `json:"selected,omitempty"` // pods that a route selects
	Routes   int `json:"routes,omitempty"`
	// WatchesAllNodes is true for an agent that gets every update of every Node from the API server.
	WatchesAllNodes bool `json:"watchesAllNodes,omitempty"`
}

// Neighbours describes the size of the ARP or NDP table, which all network namespaces of a host share.
type Neighbours struct {
	IPv6  bool `json:"ipv6,omitempty"`
	Limit int  `json:"limit"` // gc_thresh3
	Nodes int  `json:"nodes"` // how many nodes are in this host's subnets
}

// otherNeighbours is how many entries a host needs besides those for nodes: for the routers, and for both ends of the links of
// 110 pods, the kubelet's default limit.
const otherNeighbours = 256

// neighbours warns if a gateway's ARP or NDP table is too small for all nodes on its link.
func neighbours(h Host) (out []cluster.Problem) {
	for _, n := range h.Kernel.Neighbours {
		needed := n.Nodes + otherNeighbours
		if n.Nodes == 0 || needed <= n.Limit {
			continue
		}
		family := "ipv4"
		if n.IPv6 {
			family = "ipv6"
		}
		enough := 1 << bits.Len(uint(needed)) // the next power of two
		out = append(out, cluster.NeighbourTableSmall.On(cluster.KindSysctl.Named("net."+family+".neigh.default.gc_thresh3"),
			fmt.Sprintf("is %d, but a holder needs a neighbour entry for each of the %d nodes on its link, and for its own pods: "+
				"a full table drops replies", n.Limit, n.Nodes)).
			WithFix(fmt.Sprintf("set it to %d, and gc_thresh2 to %d", 2*enough, enough)))
	}
	return out
}

var wholeCluster = cluster.Object{Name: "cluster"}

// size warns if the cluster exceeds the supported sizes of docs/reference/sizing.md.
func size(hosts []Host) (out []cluster.Problem) {
	check := func(what string, supported int, of func(Size) int) {
		most := 0
		for _, h := range hosts {
			most = max(most, of(h.Size))
		}
		if most > supported {
			out = append(out, cluster.ClusterTooLarge.Advise(wholeCluster,
				fmt.Sprintf("has %d %s, and Sallyport supports %d", most, what, supported)))
		}
	}
	check("nodes", 5000, func(s Size) int { return s.Nodes })
	check("pods", 150_000, func(s Size) int { return s.Pods })
	check("selected pods", 15_000, func(s Size) int { return s.Selected })
	check("EgressRoutes", 1000, func(s Size) int { return s.Routes })
	return out
}

const (
	// manyNodes is the cluster size at which all agents' watches of Nodes together reach 20 MB/s.
	manyNodes = 1000
	// nodeReportSeconds is how often a kubelet writes an unchanged status.
	nodeReportSeconds = 300
)

// apiLoad warns if agents watch all Nodes of a large cluster. One such agent is enough, because doctor may have queried only
// a few.
func apiLoad(hosts []Host) []cluster.Problem {
	for _, h := range hosts {
		if n := h.Size.Nodes; h.Size.WatchesAllNodes && n > manyNodes {
			return []cluster.Problem{cluster.AgentsWatchAllNodes.Advise(wholeCluster,
				fmt.Sprintf("each agent watches all %d Nodes, so the API servers send them about %d events a second", n,
					n*n/nodeReportSeconds))}
		}
	}
	return nil
}
