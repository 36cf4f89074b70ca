package lab

import (
	"errors"
	"net/netip"
)

var guestNet = netip.MustParsePrefix("172.17.0.0/24")

// AddGuest puts a host behind a pod that masquerades it, as with Docker in Docker or KubeVirt, and returns its name. The
// lab cannot be reused afterwards.
func (l *Lab) AddGuest(pod string) (string, error) {
	name := pod + "-guest"
	return name, l.addMasqueraded(pod, "inner", name)
}

// addMasqueraded makes a host behind a new interface of the parent, which masquerades it.
func (l *Lab) addMasqueraded(parent, ifname, name string) error {
	p, err := l.machine(parent)
	if err != nil {
		return err
	}
	guest, err := l.newMachine(name)
	if err != nil {
		return err
	}
	if err := p.veth(ifname, mac(0xf7, 1), 0, guest, "eth0", mac(0xf7, 2)); err != nil {
		return err
	}
	return errors.Join(
		p.Sysctls("ipv4/ip_forward=1", "ipv6/conf/all/forwarding=1"),
		p.up(ifname, netip.PrefixFrom(host(guestNet, 1), guestNet.Bits())),
		p.nft("table inet nat { chain out { type nat hook postrouting priority srcnat; iifname "+ifname+" masquerade; }; }\n"),
		guest.up("eth0", netip.PrefixFrom(host(guestNet, 2), guestNet.Bits())),
		guest.route(netip.Prefix{}, host(guestNet, 1)),
	)
}
