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

// adviceForNodes advises the user to take possible node addresses out of the route. Those are the silent partners in one of this
// host's subnets, because such an address may be a floating address of a node.
//
// If that node runs a gateway, connections from the VIP to its published ports (DNAT) fail. A standby drops all packets of a VIP
// that it does not hold, and a holder can miss the replies.
func adviceForNodes(partners []netip.Addr, subnets []netip.Prefix) (advice string) {
	near := slices.DeleteFunc(cluster.SortedAddrs(partners), func(partner netip.Addr) bool { return !cidrs.Contain(subnets, partner) })
	for _, partner := range near[:min(len(near), maxAdvised)] {
		advice += fmt.Sprintf("; if a node has %s, add %s to the destination's except", partner, netip.PrefixFrom(partner, partner.BitLen()))
	}
	return advice
}
