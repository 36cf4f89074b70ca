//go:build linux

package check

import (
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/internal/uplink"
	"github.com/sallyport/sallyport/vip"
)

// LocalRoutes returns a problem for each cloud VIP that other software has made local by a route, as Google's guest agent does
// on every backend of a load balancer. The host then keeps all packets to the VIP for itself. It can neither pass them on to
// the holder, nor reach the holder.
func LocalRoutes(vips []vip.VIP) (problems []cluster.Problem) {
	if !slices.ContainsFunc(vips, func(v vip.VIP) bool { return v.Cloud }) {
		return nil
	}
	routes, err := uplink.Routes(unix.RT_TABLE_LOCAL, unix.RTN_LOCAL)
	if err != nil {
		return []cluster.Problem{cluster.KernelUnreadable.On(cluster.Object{Name: "routing table local"}, err.Error())}
	}
	for _, v := range vips {
		for _, r := range routes {
			// A holder's own VIP has up to two local routes. The kernel adds one. For IPv6 the kernel's can be slow to appear,
			// so Sallyport adds one in advance, with its own protocol number, and that one may remain.
			addedByHolder := r.Protocol == unix.RTPROT_KERNEL || r.Protocol == tunnel.Protocol
			if !v.Cloud || addedByHolder || !r.Dst.Contains(v.Addr) {
				continue
			}
			problems = append(problems, cluster.VIPHasLocalRoute.On(cluster.KindVIP.Named(v.Addr.String()), fmt.Sprintf(
				"other software has added the route local %s, so this node cannot reach the holder or relay to it: "+
					"on Google Cloud, set ip_forwarding = false in /etc/default/instance_configs.cfg and restart the guest agent; "+
					"then run ip route del table local local %[1]s", r.Dst)))
		}
	}
	return problems
}
