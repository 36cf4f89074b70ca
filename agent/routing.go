package agent

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/datapath/tunnel/vxlan"
)

// routingProblems reports the VIPs whose packets the kernel routes to a device other than the tunnel, where they are dropped.
// device is the tunnel device, want is the state that the agent has tried to apply, and applyErr is the result of that.
func routingProblems(kernel *vxlan.Applier, device string, want *wanted, applyErr error) (problems []cluster.Problem) {
	if applyErr != nil || want.dormant { // a failed apply is the cause, and is reported; a dormant node marks no packet
		return nil
	}
	for _, w := range want.policyRoutes {
		to := destination(want.plan.Routes, w)
		if !to.IsValid() {
			continue
		}
		kernelRoute, err := kernel.Lookup(to, w.Mark)
		if err != nil || kernelRoute.Device == device { // other checks report a missing table or device
			continue
		}
		problems = append(problems, cluster.IPRuleDiverts.On(cluster.KindInterface.Named(device), fmt.Sprintf(
			"does not receive the traffic of selected pods for VIP %s: routing table %d sends it to %s, "+
				"where it is dropped; an ip rule of other software comes first: remove that rule, or lower --rule-priority", w.VIP,
			kernelRoute.Table, kernelRoute.Device)))
	}
	return problems
}

// replyProblems reports the EgressRoutes to whose destinations this node has no kernel route. The pods' outbound packets need
// none, but without one even a loose reverse-path filter drops the replies. Only IPv4 is checked: IPv6 has no rp_filter.
func replyProblems(kernel *vxlan.Applier, node string, plan cluster.Plan) (problems []cluster.Problem) {
	for _, r := range plan.Routes {
		i := slices.IndexFunc(r.Destinations, func(d cluster.Destination) bool { return d.CIDR.Addr().Is4() })
		if r.Pods == 0 || i < 0 || !r.VIP().Is4() {
			continue
		}
		if _, err := kernel.Lookup(cluster.SampleAddr(r.Destinations[i].CIDR), 0); errors.Is(err, unix.ENETUNREACH) {
			problems = append(problems, cluster.NodeLacksRoute.On(cluster.KindNode.Named(node), fmt.Sprintf(
				"has no route to %s, a destination of EgressRoute %s, so its reverse-path filter drops the replies: "+
					"give the node a default route",
				r.Destinations[i].CIDR, r.Name)))
		}
	}
	return problems
}

// destination returns a sample destination of an EgressRoute that uses the policy route's VIP, or the zero Addr.
func destination(routes []cluster.PlannedRoute, w tunnel.PolicyRoute) netip.Addr {
	for _, r := range routes {
		if !slices.Contains(r.VIPs, w.VIP) {
			continue
		}
		for _, d := range r.Destinations {
			if d.CIDR.Addr().Is6() == w.VIP.Is6() {
				return cluster.SampleAddr(d.CIDR)
			}
		}
	}
	return netip.Addr{}
}
