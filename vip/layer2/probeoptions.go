package layer2

import (
	"bytes"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/vishvananda/netlink"

	"github.com/sallyport/sallyport/internal/netlink/listwatch"
)

// ProbeOptions are the options of ProbeWith, which asks by ARP or NDP whether another host has a VIP's address.
type ProbeOptions struct {
	Wait time.Duration // how long to wait for an answer, over all probes
	// Ordinary sends a normal ARP request from this host's own address, if it has one in the subnet, instead of a probe from
	// 0.0.0.0. Use it where another host may itself be probing for the address: that host would treat an ARP probe as a
	// conflict (RFC 5227, section 2.1.1).
	Ordinary bool
	// Except has the IP addresses of neighbours whose answers are ignored. They are recognized by their MACs.
	Except []netip.Addr
	// Confirm counts an answer only if its MAC then answers a unicast request or a ping. A switch that suppresses ARP answers
	// broadcasts from its cache, which may name a host that has given the address up.
	Confirm bool

	to net.HardwareAddr // the destination of the requests; nil: all hosts
}

// request returns the ARP request or neighbour solicitation for an address.
func (h *Host) request(e InterfaceAddr, o ProbeOptions) message {
	if e.Addr.Is6() && o.to != nil {
		if from := h.linkLocal(e); from.IsValid() {
			// Only the frame is unicast. A program such as MetalLB answers for an address that no interface has.
			body := ndpBody(solicitation, 0, e.Addr, sourceMAC, e.MAC)
			return rawFrame(icmpv6{from: from, to: solicitedNode(e.Addr), body: body}.frame(o.to))
		}
	}
	if e.Addr.Is6() || (!o.Ordinary && o.to == nil) { // the probe of IPv6 is always an ordinary solicitation
		return neighbourProtocolOf(e.Addr).probe(e)
	}
	from := netip.IPv4Unspecified()
	if o.Ordinary {
		from = h.addressInSubnet(e)
	}
	frame := ARP(Request, e.MAC, from, nil, e.Addr)
	copy(frame, o.to)
	return arpFrame(frame)
}

// rawFrame is an Ethernet frame that bypasses the IP stack.
type rawFrame []byte

func (f rawFrame) send(h *Host, index int) error { return h.Send(index, f) }

// linkLocal returns this host's link-local IPv6 address on the interface of e, or the zero Addr.
func (h *Host) linkLocal(e InterfaceAddr) netip.Addr {
	all, _ := h.addresses() // after an error, the solicitation is multicast
	for _, a := range all {
		if a.index == e.Index && a.addr.Is6() && a.addr.IsLinkLocalUnicast() {
			return a.addr
		}
	}
	return netip.Addr{}
}

// isMACOf reports whether the kernel has resolved one of the neighbours to the MAC.
func (h *Host) isMACOf(mac net.HardwareAddr, neighbours []netip.Addr) bool {
	if len(neighbours) == 0 {
		return false
	}
	// If the list cannot be read, no MAC matches.
	all, _ := listwatch.RetryDump(func() ([]netlink.Neigh, error) { return h.links.NeighList(0, netlink.FAMILY_ALL) })
	return slices.ContainsFunc(all, func(n netlink.Neigh) bool {
		addr, _ := netip.AddrFromSlice(n.IP)
		return bytes.Equal(n.HardwareAddr, mac) && slices.Contains(neighbours, addr.Unmap())
	})
}

// addressInSubnet returns this host's IPv4 address in the subnet of e.Addr, or 0.0.0.0.
func (h *Host) addressInSubnet(e InterfaceAddr) netip.Addr {
	all, _ := h.Interfaces() // after an error, the fallback 0.0.0.0 works too
	for _, i := range all {
		for _, p := range i.Prefixes {
			if i.Name == e.Interface && p.Contains(e.Addr) && p.Addr() != e.Addr {
				return p.Addr()
			}
		}
	}
	return netip.IPv4Unspecified()
}
