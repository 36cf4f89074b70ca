//go:build linux

package check

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/vip/layer2"
)

// LeftBehind returns a problem for each VIP that is on this host although Sallyport did not put it there, such as one
// left by keepalived or netplan. The kernel delivers packets to such a VIP locally, so the tunnel packets of this host's
// pods never reach the holder.
func LeftBehind(h *layer2.Host, vips []netip.Addr) (problems []cluster.Problem) {
	primary, err := h.PrimaryAddrs(vips)
	if err == nil {
		var foreign []layer2.ForeignAddr
		foreign, err = h.ForeignAddrs(vips)
		for _, l := range foreign {
			message := fmt.Sprintf("has the VIP %s, which Sallyport did not add, so the steered traffic of this host's pods ends here: "+
				"remove it (ip addr del %s/%d dev %s), also from its source, such as keepalived, netplan or a Service's externalIPs; "+
				"if no route uses the VIP, remove it from the list of VIPs instead", l.Addr, l.Addr, l.Bits, l.Interface)
			if slices.Contains(primary, l.Addr) {
				message = fmt.Sprintf("has %s as this host's own address, so it cannot be a VIP: choose an unused address on the gateways' layer 2 network", l.Addr)
			}
			problems = append(problems, cluster.VIPLeftBehind.On(cluster.KindInterface.Named(l.Interface), message))
		}
	}
	if err != nil {
		problems = append(problems, cluster.KernelUnreadable.On(cluster.Object{Name: "interfaces"}, err.Error()))
	}
	return problems
}
