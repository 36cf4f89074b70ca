package gateway

import (
	"net/netip"
	"time"

	"github.com/vishvananda/netlink"

	"github.com/sallyport/sallyport/cluster"
)

// podMTU returns the pods' MTU if it is below the tunnel's, and 0 otherwise. The gateway must then enforce it before the
// tunnel. Otherwise the pod's node would drop a larger packet, and that node's ICMP error would be useless to the partner,
// which knows only the VIP.
//
// A cluster's network gives all pods the same MTU, so it is read from a pod of this host. If that is not possible, podMTU
// returns its previous result. ownEndpoint is this host's VXLAN endpoint address.
func (a *applier) podMTU(plan cluster.Plan, ownEndpoint netip.Addr) int {
	for _, pod := range plan.Members { // each pod's address, with the VXLAN endpoint of its node
		if pod.Node != ownEndpoint {
			continue
		}
		mtu, err := a.tunnel.MTU(pod.Addr)
		device := a.tunnelMTU()
		if err != nil || device == 0 {
			break
		}
		if a.lowerPodMTU = 0; mtu < device {
			a.lowerPodMTU = mtu
		}
		break
	}
	return a.lowerPodMTU
}

// tunnelMTU returns 0 while the tunnel has no device.
func (a *applier) tunnelMTU() int {
	device, err := netlink.LinkByName(a.cfg.SNAT.Tunnel.Device)
	if err != nil {
		return 0
	}
	return device.Attrs().MTU
}

// followTunnelMTU asks for another apply (a run that writes the gateway's rules and routes) if the tunnel's MTU differs from
// before, its value at the start of this apply: podMTU may have compared with the old value. The delay slows a fight with other
// software that keeps setting the MTU.
func (a *applier) followTunnelMTU(before int) {
	if a.tunnelMTU() != before {
		time.AfterFunc(200*time.Millisecond, a.loop.Kick)
	}
}
