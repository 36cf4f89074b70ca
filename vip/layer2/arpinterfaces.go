package layer2

import (
	"net"
	"slices"

	"golang.org/x/sys/unix"
)

// ARPInterfaces returns the names of the interfaces on which this host may answer other hosts' ARP requests, by index. It
// leaves out the links to single pods, which have no subnet.
func (h *Host) ARPInterfaces() (map[int]string, error) {
	links, err := h.linkList()
	if err != nil {
		return nil, err
	}
	all, err := h.addresses()
	if err != nil {
		return nil, err
	}
	names := map[int]string{}
	for _, l := range links {
		a := l.Attrs()
		hasSubnet := slices.ContainsFunc(all, func(x address) bool { return x.index == a.Index && x.addr.Is4() && x.bits < 32 })
		toPod := (l.Type() == "veth" || l.Type() == "netkit") && !hasSubnet
		if a.Flags&net.FlagLoopback == 0 && a.RawFlags&unix.IFF_NOARP == 0 && !toPod {
			names[a.Index] = a.Name
		}
	}
	return names, nil
}
