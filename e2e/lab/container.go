package lab

import (
	"errors"
	"net/netip"
)

// ContainerAddr is the address of each node's container. Docker, too, gives all hosts the same subnet.
var ContainerAddr = host(guestNet, 2)

// ContainerName is the name of node j's container.
func ContainerName(j int) string { return "container-" + NodeName(j) }

// AddContainer puts a container that the cluster does not know behind node j's interface docker0. The node masquerades it.
func (l *Lab) AddContainer(j int) error {
	return l.addMasqueraded(NodeName(j), "docker0", ContainerName(j))
}

// VPNRouter is the router's address on node j's link of AddVPN.
func VPNRouter(j int) netip.Addr { return netip.AddrFrom4([4]byte{100, 64, byte(j), 1}) }

// VPNAddr is node j's address on that link.
func VPNAddr(j int) netip.Addr { return VPNRouter(j).Next() }

// AddVPN gives node j a second link to the router, vpn0, on which it masquerades. The caller routes traffic there.
func (l *Lab) AddVPN(j int) error {
	node, errNode := l.machine(NodeName(j))
	router, errRouter := l.machine(Router)
	if err := errors.Join(errNode, errRouter); err != nil {
		return err
	}
	port := "vpn-" + NodeName(j)
	return errors.Join(
		node.veth("vpn0", mac(0xf8, j), 0, router, port, mac(0xf9, j)),
		router.up(port, netip.PrefixFrom(VPNRouter(j), 24)),
		node.up("vpn0", netip.PrefixFrom(VPNAddr(j), 24)),
		node.nft("table inet vpn { chain out { type nat hook postrouting priority srcnat; oifname vpn0 masquerade; }; }\n"),
	)
}
