package agent

import (
	"net/netip"
	"slices"
)

// OutsideGateway returns the HTTP address of a gateway that runs outside the cluster, or false if none has the name. It prefers
// an address in the family of --node-ip, and otherwise takes the first.
func (a *Agent) OutsideGateway(name string) (netip.AddrPort, bool) {
	for _, h := range a.cfg.Outside {
		if h.Name == name {
			i := slices.IndexFunc(h.Addrs, func(addr netip.Addr) bool { return addr.Is6() == a.cfg.NodeIP.Is6() })
			return netip.AddrPortFrom(h.Addrs[max(i, 0)], a.cfg.OutsideHTTPPort), true
		}
	}
	return netip.AddrPort{}, false
}
