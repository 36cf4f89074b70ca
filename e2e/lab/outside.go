package lab

import (
	"errors"
	"net/netip"
	"slices"
	"strings"
)

// DMZ is the subnet of Options.DMZ. The router has the address RouterDMZ there, on its interface "dmz".
var (
	DMZ       = spareVIPNet
	RouterDMZ = host(DMZ, 254)
)

func (l *Lab) inDMZ(j int) bool { return l.Options.DMZ && l.IsOutside(j) }

// buildDMZ uses the switch's second segment.
func (l *Lab) buildDMZ(router *machine) error {
	if !l.Options.DMZ {
		return nil
	}
	return errors.Join(l.plug("inside", "router-dmz", router, "dmz", mac(0xf1, 2)), router.up("dmz", netip.PrefixFrom(RouterDMZ, 24)))
}

func (l *Lab) connectDMZ(n *machine, j int) error {
	return errors.Join(l.plug("inside", NodeName(j), n, "eth0", NodeMAC(j)), n.up("eth0", netip.PrefixFrom(l.NodeIP(j), 24)), n.route(netip.Prefix{}, RouterDMZ))
}

// IsOutside reports whether host j is in Options.Outside.
func (l *Lab) IsOutside(j int) bool { return slices.Contains(l.Options.Outside, j) }

// ClusterNodes returns the hosts that have a Node, an agent and pods.
func (l *Lab) ClusterNodes() []int { return slices.DeleteFunc(l.Others(0), l.IsOutside) }

// outsideEnv returns Options.Outside as a variable, as the chart does, because earlier releases would reject the flag.
func (l *Lab) outsideEnv() []string {
	var entries []string
	for _, j := range l.Options.Outside {
		for _, addr := range l.Manifests.both(l.NodeIP(j).String(), Twin(l.NodeIP(j)).String(), l.Manifests.DualStackNodes) {
			entries = append(entries, NodeName(j)+"="+addr)
		}
	}
	if len(entries) == 0 {
		return nil
	}
	return []string{"SALLYPORT_OUTSIDE_GATEWAYS=" + strings.Join(entries, ",")}
}
