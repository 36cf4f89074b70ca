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
		device := r.tunnelMTU()
		if err != nil || device == 0 {
			break
		}
		if r.narrowMTU = 0; mtu < device {
			r.narrowMTU = mtu
		}
		break
	}
	return r.narrowMTU
}

// tunnelMTU returns 0 while the tunnel has no device.
func (r *Replica) tunnelMTU() int {
	device, err := net.InterfaceByName(r.cfg.SNAT.Tunnel.Device)
	if err != nil {
		return 0
	}
	return device.MTU
}

// followTunnelMTU asks for another apply if the tunnel's MTU is no longer the one that podMTU compared with. The delay
// slows a fight with other software that keeps setting the MTU.
func (r *Replica) followTunnelMTU(before int) {
	if r.tunnelMTU() != before {
		time.AfterFunc(200*time.Millisecond, r.loop.Kick)
	}
}
