package hostcheck

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/gateway/part"
	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/vip"
)

// podRouteProblems reports selected pods to which this host has no kernel route. Replies do not need that route, because they
// take the tunnel. But the tunnel device's reverse-path filter, although loose, drops a pod's packet if there is no route to its
// source. IPv6 has no such filter.
//
// It samples one pod of each other node. This node's own pods would give false alarms. A deleted pod loses its kernel route
// before the gateway learns of the deletion, and then matches Calico's blackhole route for the node's pod CIDR.
//
// The pods of a dead node can lose their kernel route too. So the gateway gives up its VIPs only if none of the sampled pods has
// a route. Only then does the problem get a cluster.Harm, which says which VIPs' traffic suffers on this gateway.
//
// vips are the VIPs that this gateway may hold. egressMark returns the fwmark with which a VIP's packets to partners are routed.
func podRouteProblems(env part.Env, vips []vip.VIP, plan cluster.Plan, egressMark func(vip netip.Addr) uint32) []cluster.Problem {
	holdable := func(a netip.Addr) bool {
		return a.Is4() && slices.ContainsFunc(vips, func(v vip.VIP) bool { return v.Addr == a })
	}
	sampledNodes := map[string]bool{}
	var unrouted []cluster.PlannedPod
	for _, pod := range plan.Pods {
		if pod.Addr.Is6() || len(sampledNodes) == rpFilterSamples {
			break // enough samples, or only IPv6 is left: the pods are sorted by address
		}
		if sampledNodes[pod.Node] || pod.Node == env.Node {
			continue
		}
		// Make up a packet of the pod for the kernel to judge. That takes one of the pod's EgressRoutes, with a VIP that this
		// gateway may hold (index v) and an IPv4 destination (index d).
		for _, i := range pod.Routes {
			r := &plan.Routes[i]
			v := slices.IndexFunc(r.VIPs, holdable)
			d := slices.IndexFunc(r.Destinations, func(d cluster.Destination) bool { return d.CIDR.Addr().Is4() })
			if v < 0 || d < 0 {
				continue
			}
			sampledNodes[pod.Node] = true
			if env.Tunnel.LacksRouteBack(pod.Addr, cluster.SampleAddr(r.Destinations[d].CIDR), egressMark(r.VIPs[v])) {
				unrouted = append(unrouted, pod)
			}
			break
		}
	}
	if len(unrouted) == 0 {
		return nil
	}
	object := cluster.KindGateway.Named(env.Node)
	message := fmt.Sprintf("its host has no route to selected pods, such as those of Node %s, "+
		"so rp_filter on %s drops their packets: "+
		"give the host a route to the pod CIDR through any router, which need not forward it", unrouted[0].Node,
		env.SNAT.Tunnel.Device)
	if len(unrouted) < len(sampledNodes) {
		return []cluster.Problem{cluster.SomePodsUnrouted.On(object, message)}
	}
	p := cluster.AllPodsUnrouted.On(object, message).HarmingFamily(inet.IPv4)
	p.Harm.Fault = p.Harm.Fault.WithSubject("pods") // tells it from other faults of the reverse-path filter
	return []cluster.Problem{p}
}
