package snat

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/sallyport/sallyport/cluster"
	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// This file divides a VIP's source ports into the ranges that SNAT may use, and counts how many of each are in use.

// portRanges returns the ranges of source ports for SNAT, or nil to leave the choice to the kernel. The ranges leave out the
// NodePorts, and are split at 1024. A connection is SNATed within the range of its original port, because some servers demand a
// privileged source port (RFC 1813, section 4.4).
func (c Config) portRanges() []nf.Ports {
	if c.NodePorts == (nf.Ports{}) {
		return nil
	}
	var portRanges []nf.Ports
	if c.NodePorts.First > 1023 {
		portRanges = append(portRanges, nf.Ports{First: 1, Last: 1023})
	}
	if c.NodePorts.First > 1024 {
		portRanges = append(portRanges, nf.Ports{First: 1024, Last: c.NodePorts.First - 1})
	}
	if c.NodePorts.Last < 65535 {
		portRanges = append(portRanges, nf.Ports{First: max(1024, c.NodePorts.Last+1), Last: 65535})
	}
	return portRanges
}

// kernelPortRanges approximates the ranges within which the kernel keeps a source port if the SNAT rule names none.
var kernelPortRanges = []nf.Ports{{First: 1, Last: 1023}, {First: 1024, Last: 65535}}

// portRangesOf is like portRanges, for one protocol. For UDP the ranges also leave out the tunnel's port, because a reply to that
// port would be taken for a forged tunnel packet. The ports of the host's other sockets need no exception: a reply on a SNATed
// flow never reaches such a socket.
func (c Config) portRangesOf(protocol cluster.Protocol) (parts []nf.Ports) {
	portRanges, port := c.portRanges(), c.Tunnel.Port
	if protocol != cluster.UDP {
		return portRanges
	}
	if portRanges == nil {
		portRanges = kernelPortRanges
	}
	for _, p := range portRanges {
		if p.First < port {
			parts = append(parts, nf.Ports{First: p.First, Last: min(p.Last, port-1)})
		}
		if port < p.Last {
			parts = append(parts, nf.Ports{First: max(p.First, port+1), Last: p.Last})
		}
	}
	return parts
}

func size(p nf.Ports) int { return int(p.Last) - int(p.First) + 1 }

// Destination is the far end of a translated connection. Connections of one VIP can share a source port unless their
// destinations are equal.
type Destination struct {
	Addr     netip.Addr
	Port     uint16
	Protocol uint8 // TCP, UDP or SCTP; others have no ports
}

// String returns ADDRESS:PORT/PROTOCOL.
func (d Destination) String() string {
	name, known := map[uint8]string{6: "tcp", 17: "udp", 132: "sctp"}[d.Protocol]
	if !known {
		name = fmt.Sprint(d.Protocol)
	}
	return netip.AddrPortFrom(d.Addr, d.Port).String() + "/" + name
}

func (d Destination) hasPorts() bool { return d.Protocol == 6 || d.Protocol == 17 || d.Protocol == 132 }

// PortUse says how many of a VIP's source ports are in use towards one destination, in the fullest range.
type PortUse struct {
	Destination
	Range        nf.Ports
	Used, Usable int
	TimeWait     int // the part of Used that closed TCP connections still hold
	// Source is usually zero, for the VIP's own ports. A VIP may have a block: further egress IPs that move with it. If the ports
	// are those of such an address, Source is that address.
	Source netip.Addr
}

// Share returns the fraction of the range that is in use, from 0 to 1.
func (u PortUse) Share() float64 { return float64(u.Used) / float64(u.Usable) }

// PortCount counts the source ports that SNATed connections use, by VIP, destination and range. The gateway makes a new count
// from conntrack at intervals.
type PortCount struct {
	portRanges []nf.Ports
	tunnelPort uint16 // for crowded.go: SNAT does not give this port to UDP flows
	used       map[rangeKey]*tally
}

// tally counts the used ports of one range: all of them, those in TIME_WAIT, and those that are not Expiring (lasting).
type tally struct{ all, timeWait, lasting int }

// Port is the source port of a translated connection.
type Port struct {
	Number   uint16
	TimeWait bool // the connection is closed, and its conntrack entry waits for late packets
	Expiring bool // the entry expires before the next count, unless a packet renews it
}

type rangeKey struct {
	vip        netip.Addr
	to         Destination
	rangeIndex int
}

// NewPortCount returns an empty count.
func NewPortCount(c Config) *PortCount {
	portRanges := c.portRanges()
	if len(portRanges) == 0 {
		// The range from which the kernel picks a port by itself (net/netfilter/nf_nat_core.c).
		portRanges = []nf.Ports{{First: 1024, Last: 65535}}
	}
	return &PortCount{portRanges: portRanges, tunnelPort: c.Tunnel.Port, used: map[rangeKey]*tally{}}
}

// Add counts one connection of the VIP with the given source port.
func (c *PortCount) Add(vip netip.Addr, to Destination, port Port) {
	if !to.hasPorts() {
		return
	}
	for i, p := range c.portRanges {
		if port.Number < p.First || p.Last < port.Number {
			continue
		}
		t := c.used[rangeKey{vip, to, i}]
		if t == nil {
			t = &tally{}
			c.used[rangeKey{vip, to, i}] = t
		}
		t.all++
		if port.TimeWait {
			t.timeWait++
		}
		if !port.Expiring {
			t.lasting++
		}
	}
}

// Worst returns the n destinations of the VIP that use the largest share of a range, the worst first.
func (c *PortCount) Worst(vip netip.Addr, n int) []PortUse {
	towards := map[Destination]bool{}
	for t := range c.used {
		if t.vip == vip {
			towards[t.to] = true
		}
	}
	uses := make([]PortUse, 0, len(towards))
	for to := range towards {
		u, _ := c.Towards(vip, to)
		uses = append(uses, u)
	}
	slices.SortFunc(uses, PortUse.Compare)
	return uses[:min(n, len(uses))]
}

// Towards returns the use of the VIP's ports for one destination, in the fullest range, or false if no port is in use.
func (c *PortCount) Towards(vip netip.Addr, to Destination) (use PortUse, inUse bool) {
	for i, p := range c.portRanges {
		used := c.used[rangeKey{vip, to, i}]
		if used == nil {
			continue
		}
		u := PortUse{Destination: to, Range: p, Used: used.all, TimeWait: used.timeWait, Usable: size(p)}
		if !inUse || u.Compare(use) < 0 {
			use, inUse = u, true
		}
	}
	return use, inUse
}

// Compare orders the larger share first.
func (u PortUse) Compare(v PortUse) int {
	return cmp.Or(cmp.Compare(v.Share(), u.Share()), cmp.Compare(v.Used, u.Used),
		strings.Compare(u.String(), v.String()), cmp.Compare(u.Range.First, v.Range.First), u.Source.Compare(v.Source))
}
