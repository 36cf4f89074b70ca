package gateway

import (
	"net"
	"net/netip"
	"time"

	"github.com/sallyport/sallyport/cluster"
)

// podMTU returns the pods' MTU if it is below the tunnel's, and 0 otherwise. A larger packet would be refused on the
// pod's own node, which cannot tell the partner, since the partner knows only the VIP. A cluster's network gives all
// pods the same MTU, so it is read from a pod of this host, whose tunnel end is end.
func (r *Replica) podMTU(plan cluster.Plan, end netip.Addr) int {
	for _, m := range plan.Members {
		if m.Node != end {
			continue
		}
		mtu, err := r.tunnel.MTU(m.Addr)
		device, errDevice := net.InterfaceByName(r.cfg.SNAT.Tunnel.Device)
		if errDevice != nil { // the device is about to be created
			time.AfterFunc(time.Second, r.loop.Kick)
		}
		if err != nil || errDevice != nil {
			break
		}
		if r.narrowMTU = 0; mtu < device.MTU {
			r.narrowMTU = mtu
		}
		break
	}
	return r.narrowMTU
}
