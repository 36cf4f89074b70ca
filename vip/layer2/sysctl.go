package layer2

import (
	"errors"
	"fmt"
	"io/fs"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/sysctl"
	"github.com/sallyport/sallyport/vip"
)

// ignoreAll is the value of arp_ignore that forbids every ARP reply on an interface.
const ignoreAll = 8

// ARPBlockingSysctl returns the sysctl that forbids this host to answer ARP for the VIP, as "NAME is VALUE", or "" if it answers.
func (h *Host) ARPBlockingSysctl(v vip.VIP) (setting string, err error) {
	for i, addr := range v.Addrs() {
		if addr.Is6() {
			continue // no such setting silences neighbour discovery
		}
		iface := []string{v.Interface, v.ViaInterface}[i] // Addrs returns Addr, and then Via if it is set
		ignore, err := h.effectiveSysctl(iface, "arp_ignore")
		if err != nil && !errors.Is(err, fs.ErrNotExist) { // the interface may have gone
			return "", err
		}
		if ignore == ignoreAll {
			return fmt.Sprintf("net.ipv4.conf.%s.arp_ignore is %d", iface, ignore), nil
		}
	}
	return "", nil
}

// NeedsAnswer reports whether this process must reply to ARP or NDP requests for the address, because the kernel will not. The
// holder normally has a VIP on a device of its own, and not on the interface at which the requests arrive. By default the
// kernel answers ARP for the addresses of all devices. With strict ARP, and in IPv6, it answers only for the interface's own.
func (h *Host) NeedsAnswer(e InterfaceAddr) bool {
	if e.Addr.Is6() {
		return !e.PrefixRoute // an address with PrefixRoute is on the interface itself
	}
	ignore, errIgnore := h.effectiveSysctl(e.Interface, "arp_ignore")
	filter, errFilter := h.effectiveSysctl(e.Interface, "arp_filter")
	byDefault := errors.Join(errIgnore, errFilter) == nil && ignore == 0 && filter == 0
	// If arp_ignore forbids every reply, this process respects that too.
	return ignore != ignoreAll && (!byDefault || h.rpFilterDropsARP(e.Interface))
}

// rpFilterDropsARP reports whether the interface has a reverse-path filter and no IPv4 address. Even a loose filter then
// drops a neighbour's ARP request, unless a route to that neighbour uses the interface.
func (h *Host) rpFilterDropsARP(iface string) bool {
	if filter, err := h.effectiveSysctl(iface, "rp_filter"); err == nil && filter == 0 {
		return false
	}
	// SIOCGIFADDR fails if the interface has no IPv4 address. A netlink dump would be slow on a host on which kube-proxy's IPVS
	// mode has added an address for each Service.
	err := h.InNamespace(func() error {
		request, err := unix.NewIfreq(iface)
		if err != nil {
			return err
		}
		socket, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
		if err != nil {
			return err
		}
		defer unix.Close(socket)
		return unix.IoctlIfreq(socket, unix.SIOCGIFADDR, request)
	})
	return err != nil
}

// effectiveSysctl returns an interface's setting as the kernel applies it: the larger of its own value and that of
// "all".
func (h *Host) effectiveSysctl(iface, setting string) (value int, err error) {
	err = h.InNamespace(func() error {
		value, err = sysctl.Effective(iface, setting)
		return err
	})
	return value, err
}
