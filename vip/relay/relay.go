// Package relay forwards packets that still reach this host for a VIP that it has handed over.
package relay

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"

	"github.com/sallyport/sallyport/vip"
	"github.com/sallyport/sallyport/vip/layer2"
)

// Relay forwards packets that reach this host for a VIP that it has handed over. Neighbours learn within milliseconds
// that a VIP has moved, and until then they send here. Such a packet goes out again unchanged, to whichever host answers
// ARP or NDP for the VIP. While no host answers, the packet waits in the kernel's queue for unresolved neighbours
// (arp_queue, net/core/neighbour.c). The relay enlarges that queue, so that between two holders packets are delayed and
// not lost.
//
// The relay is an nftables table at the interfaces' ingress hook (rules.go), so it acts before routing. A routed packet would
// pass this host's firewall, and its sender would get an ICMP redirect. The relay uses no conntrack NAT, and sends no packet with
// the VIP as its source. It acts on an address from StartRelaying until StopRelaying.
//
// The new holder's own node may still tunnel packets to this host. Relayed unchanged, they would return to that node with its
// own address as their source, and IPv4 drops such a packet as a martian. So the tunnel packets from other gateways' hosts get
// this host's address as their source instead. IPv6 packets keep their source.
//
// Each address family has its own table, so that a failure in one does not affect the other.
type Relay struct{ ipv4, ipv6 *familyRelay }

// New returns a Relay for the VIPs that have an interface here. port is the tunnel's UDP port.
func New(h *layer2.Host, vips []vip.VIP, port uint16, log *slog.Logger) (*Relay, error) {
	r := &Relay{
		ipv4: &familyRelay{
			host: h, family: layer2.IPv4, name: "sally_relay", vips: vips, port: port, log: log, savedSizes: map[int]uint32{},
		},
		ipv6: &familyRelay{
			host: h, family: layer2.IPv6, name: "sally_relay6", vips: vips, port: port, log: log, savedSizes: map[int]uint32{},
		},
	}
	if err := errors.Join(r.ipv4.open(), r.ipv6.open()); err != nil {
		return nil, errors.Join(err, r.Stop())
	}
	return r, nil
}

func (r *Relay) of(addr netip.Addr) *familyRelay {
	if addr.Is4() {
		return r.ipv4
	}
	return r.ipv6
}

// Stop closes the relay's sockets.
func (r *Relay) Stop() error { return errors.Join(r.ipv4.close(), r.ipv6.close()) }

// Up installs the table of the VIP's address family. Each Up needs one Down. No packet is relayed before StartRelaying. others
// are the addresses of all hosts that may become the VIP's next holder. Their IPv4 tunnel packets get a new source (see Relay).
func (r *Relay) Up(_ context.Context, addr netip.Addr, others []netip.Addr) error {
	return r.of(addr).install(addr, others)
}

// StartRelaying starts relaying an address's packets. It does nothing unless Up has installed the relay. Call it just before
// the address is removed from its interface. With the opposite order, a packet that arrived before the removal and was routed
// after it would be lost.
func (r *Relay) StartRelaying(addr netip.Addr) error {
	if r == nil {
		return nil
	}
	return r.of(addr).startRelaying(addr)
}

// StopRelaying stops relaying an address's packets. Call it before the address is added again.
func (r *Relay) StopRelaying(addr netip.Addr) error {
	if r == nil {
		return nil
	}
	return r.of(addr).stopRelaying(addr)
}

// Down removes the relay when no VIP of the family needs it any more.
func (r *Relay) Down(addr netip.Addr) error { return r.of(addr).release() }

// Remove removes a relay that an earlier process left. It is no error if there is none.
func (r *Relay) Remove() error { return errors.Join(r.ipv4.clear(), r.ipv6.clear()) }

// Forwarded returns how many packets of the VIP's family were forwarded since the relay was installed.
func (r *Relay) Forwarded(addr netip.Addr) (uint64, error) { return r.of(addr).relayedPackets() }
