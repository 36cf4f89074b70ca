package hostcheck

import (
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/internal/sysctl"
	"github.com/sallyport/sallyport/vip"
)

// forwardingProblems reports the VIPs whose interface does not forward the partners' replies. It skips two cases that the check
// of the tunnel device reports already: forwarding is off for the whole host, or the VIP's interface is the one that has nodeIP.
// It also skips IPv6, whose forwarding cannot be turned off for one interface. seen are the host's interfaces.
func forwardingProblems(vips []vip.VIP, nodeIP netip.Addr, seen []vip.Interface) (problems []cluster.Problem) {
	isOff := func(iface string) bool {
		value, err := sysctl.OfDevice(iface, "forwarding")
		return err == nil && value == 0
	}
	for _, v := range vips {
		if !v.Addr.Is4() || !isOff(v.Outside()) || isOff("all") {
			continue
		}
		if slices.ContainsFunc(seen, func(i vip.Interface) bool {
			return i.Name == v.Outside() && slices.ContainsFunc(i.Prefixes, func(p netip.Prefix) bool { return p.Addr() == nodeIP })
		}) {
			continue
		}
		problems = append(problems, cluster.ForwardingOff.On(cluster.KindSysctl.Named("net.ipv4.conf."+v.Outside()+".forwarding"),
			"is 0, so the partners' replies to VIP "+v.Addr.String()+" are not forwarded: set it to 1").Harming(v.Addr))
	}
	return problems
}
