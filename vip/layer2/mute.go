package layer2

import (
	"errors"
	"fmt"
	"io/fs"
	"net/netip"

	"github.com/sallyport/sallyport/internal/sysctl"
	"github.com/sallyport/sallyport/vip"
)

// Mute returns the sysctl that keeps this host's kernel from answering ARP for the VIP, as "NAME is VALUE", or "" if
// the kernel answers.
func (h *Host) Mute(v vip.VIP) (setting string, err error) { return h.MuteCheck()(v) }

// MuteCheck returns Mute for one round over many VIPs. It reads the sysctls of an interface with the usual settings once.
func (h *Host) MuteCheck() func(vip.VIP) (setting string, err error) {
	answering := map[string]bool{}
	return func(v vip.VIP) (string, error) { return h.mute(v, answering) }
}

func (h *Host) mute(v vip.VIP, answering map[string]bool) (setting string, err error) {
	for i, addr := range v.Addrs() {
		if addr.Is6() {
			continue // no such setting silences neighbour discovery
		}
		iface := []string{v.Interface, v.ViaInterface}[i]
		if answering[iface] {
			continue
		}
		ignore, err := h.effectiveSysctl(iface, "arp_ignore")
		if errors.Is(err, fs.ErrNotExist) {
			continue // the interface has gone
		}
		localnet, err2 := h.effectiveSysctl(iface, "route_localnet")
		filter, err3 := h.effectiveSysctl(iface, "arp_filter")
		if err := errors.Join(err, err2, err3); err != nil {
			return "", err
		}
		if filter == 0 && !vip.Silenced(ignore, false, localnet > 0) {
			answering[iface] = true
			continue // a gateway asks every few seconds, and listing the interfaces delays its claims
		}
		here, err := h.Interfaces()
		if err != nil {
			return "", err
		}
		if vip.Silenced(ignore, inSubnet(here, iface, addr), localnet > 0) {
			return fmt.Sprintf("net.ipv4.conf.%s.arp_ignore is %d", iface, ignore), nil
		}
		if filter == 0 {
			continue
		}
		if v.Routed { // no host that asks is routed through the segment
			return fmt.Sprintf("net.ipv4.conf.%s.arp_filter is %d", iface, filter), nil
		}
		if from := h.filteredSubnet(here, iface, addr); from.IsValid() {
			return fmt.Sprintf("net.ipv4.conf.%s.arp_filter is %d, and %s is not routed through %[1]s", iface, filter, from), nil
		}
	}
	return "", nil
}

// filteredSubnet returns a subnet whose hosts ask for the VIP on iface, but to which this host does not route by iface.
// With arp_filter the kernel does not answer them (arp_filter in net/ipv4/arp.c). It returns the zero Prefix if there
// is no such subnet.
func (h *Host) filteredSubnet(here []vip.Interface, iface string, addr netip.Addr) netip.Prefix {
	own := map[netip.Addr]bool{addr: true}
	for _, i := range here {
		for _, p := range i.Prefixes {
			own[p.Addr()] = true
		}
	}
	link, err := h.links.LinkByName(iface)
	if err != nil {
		return netip.Prefix{} // the interface has gone
	}
	for _, i := range here {
		for _, p := range i.Prefixes {
			if i.Name != iface || p.Addr().Is6() || p.IsSingleIP() || p.Contains(addr) != inSubnet(here, iface, addr) {
				continue
			}
			asker := p.Masked().Addr().Next()
			for own[asker] {
				asker = asker.Next()
			}
			if routes, err := h.links.RouteGet(asker.AsSlice()); err != nil || len(routes) > 0 && routes[0].LinkIndex != link.Attrs().Index {
				return p.Masked()
			}
		}
	}
	return netip.Prefix{}
}

func inSubnet(here []vip.Interface, iface string, addr netip.Addr) bool {
	for _, i := range here {
		for _, p := range i.Prefixes {
			if i.Name == iface && !p.IsSingleIP() && p.Contains(addr) {
				return true
			}
		}
	}
	return false
}

// effectiveSysctl returns an interface's setting as the kernel applies it: the larger of its own value and that of
// "all".
func (h *Host) effectiveSysctl(iface, setting string) (value int, err error) {
	err = h.Inside(func() error {
		value, err = sysctl.Effective(iface, setting)
		return err
	})
	return value, err
}
