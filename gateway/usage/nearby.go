package usage

import (
	"fmt"
	"net/netip"

	"github.com/sallyport/sallyport/internal/cidrs"
)

// hostSubnets returns this host's subnets, or none if they cannot be read.
func (c *Census) hostSubnets() (subnets []netip.Prefix) {
	seen, _ := c.env.Host.Interfaces()
	for _, i := range seen {
		subnets = append(subnets, i.Prefixes...)
	}
	return subnets
}

// adviceForNodes returns advice for the note about an unresponsive partner, if the partner is in one of this host's subnets and
// so may be a floating address of a node. A gateway's node cannot pass a VIP's packets on to a published port: a standby's
// fence drops them, and a holder can miss the replies.
func adviceForNodes(partner netip.Addr, subnets []netip.Prefix) string {
	if !cidrs.Contain(subnets, partner) {
		return ""
	}
	return fmt.Sprintf("; if a node has that address, add %s to the destination's except", netip.PrefixFrom(partner, partner.BitLen()))
}
