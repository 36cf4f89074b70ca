package steer

import (
	"net/netip"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/internal/inet"
)

// Node is what one address family's rules on a node follow from. Its methods, and Caught.Add,
// each build their result from it alone.
type Node struct {
	Tunnel tunnel.Config
	Family inet.Family
	Plan   cluster.Plan             // the routes, and the node's pods that they select
	Holds  []cluster.Hold           // the packets that no route steers, and that must not leave either
	Pods   cluster.UnknownPodRanges // the node's pod CIDRs, and its known pods
	VIPs   []tunnel.PolicyRoute     // the mark of each VIP that the node can route to
	Marked Marked                   // the ct marks and pods of earlier plans, whose connections may still be open
	Grace  Grace                    // the open connections that may still bypass the VIP

	HolderAPIPort uint16 // 0: there is none

	APIServers []netip.AddrPort // see cluster.Hold.SparesDNSAndAPI
	// ContainerNetworks are this host's container networks that lie inside a destination. Docker DNATs a connection for a
	// published port to an address there, such as 172.17.0.2. A route to 0.0.0.0/0 would match it, but no gateway can reach it.
	ContainerNetworks []netip.Prefix
	IPVS              bool // the kernel has IPVS: see ipvs.go
	Inlets            bool // BPF programs return packets from Cilium to netfilter: see caught.go
	// Overlay, with Inlets, means that Cilium tunnels the packets for other nodes' pods. A packet that comes by Inlet is then for
	// no pod, and Cilium will masquerade it.
	Overlay bool
}
