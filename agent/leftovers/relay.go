package leftovers

import (
	"fmt"
	"net/netip"
	"time"

	"github.com/vishvananda/netlink"

	"github.com/sallyport/sallyport/vip/relay"
	"github.com/sallyport/sallyport/vip/segment"
)

// The network delivers a routed VIP's packets by a route, to any gateway. nftables rules there, the "relay", pass them on to the
// holder over the "segment", a VXLAN network between the gateways. A router may still send such packets to a host whose gateway
// has left. So the agent must not remove that gateway's relay while it is in use.

// relayUse records the traffic of the relay of routed VIPs at the last check.
type relayUse struct {
	sent map[netip.Addr]uint64 // packets, by VIP
	last time.Time             // when a check last found that a counter had changed
}

// relayNeeded reports whether the host has a relay of routed VIPs that was in use within RelayGrace. Packets for a VIP whose
// holder does not answer ARP or NDP do not count: they may be meant for the address's next owner.
func (r *Remover) relayNeeded(now time.Time) (bool, error) {
	// Look for the relay's nftables tables.
	if tables, err := r.Fence.Tables(relay.RoutedRelayName); err != nil || len(tables) == 0 {
		return false, err
	}
	answering, err := r.segmentNeighbours()
	if err != nil {
		return false, err
	}
	sent, err := relay.Sent(answering)
	if err != nil {
		return false, err
	}
	for addr, packets := range sent {
		if packets != r.relay.sent[addr] {
			r.relay.last = now
		}
	}
	r.relay.sent = sent
	return now.Sub(r.relay.last) < RelayGrace, nil
}

// segmentNeighbours returns the addresses that the kernel has resolved on the gateways' segment.
func (r *Remover) segmentNeighbours() (addrs []netip.Addr, err error) {
	link, missing := segment.Find()
	if missing != nil {
		return nil, nil //nolint:nilerr // without the device, there are none
	}
	entries, err := netlink.NeighList(link.Attrs().Index, netlink.FAMILY_ALL)
	if err != nil {
		return nil, fmt.Errorf("list the neighbours on %s: %w", link.Attrs().Name, err)
	}
	for _, e := range entries {
		if addr, ok := netip.AddrFromSlice(e.IP); ok && len(e.HardwareAddr) > 0 {
			addrs = append(addrs, addr)
		}
	}
	return addrs, nil
}
