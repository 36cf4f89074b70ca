package usage

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/internal/cidrs"
)

// When a partner does not answer, the status has a note about it. If the partner's address may really belong to a node of the
// cluster, this file adds advice to that note.

// hostSubnets returns this host's subnets, or none if they cannot be read.
func (c *Census) hostSubnets() (subnets []netip.Prefix) {
	seen, _ := c.env.Host.Interfaces()
	for _, i := range seen {
		subnets = append(subnets, i.Prefixes...)
	}
	return subnets
}

// maxAdvised limits the addresses in one note, because a scan of a subnet finds hundreds that do not answer.
const maxAdvised = 4

// adviceForNodes advises the user to exclude unresponsive partners from the route, if they are in one of this host's subnets.
// Such an address may belong to a node whose Node object does not list it, as with keepalived. Routes match such an address.
//
// If that node runs a gateway and serves the address by DNAT, as for a hostPort, connections from the VIP fail. A standby drops
// them, like all packets of a VIP that it does not hold. They can fail on the holder too: see
// TestStatusAdvisesExceptForAPublishedPortOfAGatewaysNode in e2e.
func adviceForNodes(partners []netip.Addr, subnets []netip.Prefix) (advice string) {
	isRemote := func(partner netip.Addr) bool { return !cidrs.Contain(subnets, partner) }
	near := slices.DeleteFunc(cluster.SortedAddrs(partners), isRemote)
	for _, partner := range near[:min(len(near), maxAdvised)] {
		advice += fmt.Sprintf("; if a node has %s, add %s to the destination's except",
			partner, netip.PrefixFrom(partner, partner.BitLen()))
	}
	return advice
}
