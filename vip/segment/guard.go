package segment

import (
	"fmt"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/internal/netfilter/nft/wire"
)

// The segment is the VXLAN network on which routed VIPs live: those that BGP or a cloud's API moves. The guard is its nftables table.
// VXLAN has no authentication, so the guard lets only the members (gateways and nodes) send to the segment's UDP port. On a gateway
// it also clamps the TCP MSS of the VIPs.

// Refused is the drop reason for packets to the segment's port that came from no member.
const Refused = "refused_segment"

// encapsulated is the priority of an unprivileged user's packets on the segment. Such a user can set none above 6 (SO_PRIORITY),
// and the low bits, by which a qdisc chooses a band, are zero.
var encapsulated = wire.Native(83 << 24)

// guard has the inputs of the nftables rules that restrict the segment's UDP port to its members.
type guard struct {
	Members
	underlays []string // the interfaces on which members' packets may arrive
	mtu       int      // of the segment
}

// ensureGuard writes the nftables tables for g, unless the kernel has them already.
func (s *Segment) ensureGuard(g guard) error {
	var tx wire.Transaction
	for _, t := range s.tables() {
		tx.ReplaceTable(t)
		if t == s.underlayTable() {
			tx.AddCounter(t, Refused, wire.Counts{})
			s.allowOnlyMembers(&tx, t, g)
		}
		tx.AddChain(t, "to-segment", wire.Filter(unix.NF_INET_LOCAL_OUT, 320))
		tx.AddRule(t, "to-segment", "", wire.Unprivileged, wire.Out(s.name()), wire.Priority.SetTo(wire.Value(encapsulated)))
		s.limitMSS(&tx, t, g.mtu)
	}
	if _, err := s.nft.Keep(&tx); err != nil {
		return fmt.Errorf("restrict UDP port %d to the segment's members (nft table %s): %w", s.cfg.Port, s.cfg.Program, err)
	}
	return nil
}

// underlayTable is the table in the address family of the segment's outer packets.
func (s *Segment) underlayTable() wire.Table {
	return wire.Table{Family: wire.IP(inet.FamilyOf(s.cfg.Local)), Name: string(s.cfg.Program)}
}

// tables returns underlayTable, and a table for the other address family if a VIP has it.
func (s *Segment) tables() []wire.Table {
	tables := []wire.Table{s.underlayTable()}
	for _, v := range s.cfg.VIPs {
		if t := (wire.Table{Family: wire.IP(inet.FamilyOf(v.Addr)), Name: string(s.cfg.Program)}); !slices.Contains(tables, t) {
			tables = append(tables, t)
		}
	}
	return tables
}

// Refused counts the packets that the guard has dropped.
func (s *Segment) Refused() (wire.Counts, error) {
	counters, err := s.nft.Counters(s.underlayTable())
	return counters[Refused], err
}

// allowOnlyMembers lets only members send to the segment's port. Whoever can send there can forge ARP and tunnel packets.
func (s *Segment) allowOnlyMembers(tx *wire.Transaction, t wire.Table, g guard) {
	ip, refuse := t.Family, wire.All(wire.Count(Refused), wire.Drop)
	members, gateways := addSet(tx, t, "members", g.all()), addSet(tx, t, "gateways", g.Gateways)
	toPort := wire.All(wire.Protocol.Is(wire.Byte(unix.IPPROTO_UDP)), wire.DstPort.Is(wire.Big16(s.cfg.Port)))
	local := wire.Addr(s.cfg.Local)
	// If a host runs a gateway and an agent, each has its own guard. The agent's chains come after the gateway's, so the gateway
	// counts the packets that both would drop.
	var agentOffset int32
	if s.cfg.Program == Agent {
		agentOffset = 1
	}

	// Exempt the VXLAN packets between members from conntrack. That needs a priority before conntrack's, such as -300 (raw).
	tx.AddChain(t, "prerouting", wire.Filter(unix.NF_INET_PRE_ROUTING, -300))
	tx.AddRule(t, "prerouting", "", toPort, ip.Dst().Is(local), members.Has(ip.Src()), wire.NoTrack)
	tx.AddChain(t, "output", wire.Filter(unix.NF_INET_LOCAL_OUT, -300))
	tx.AddRule(t, "output", "", toPort, ip.Src().Is(local), members.Has(ip.Dst()), wire.NoTrack)
	tx.AddChain(t, "forward", wire.Filter(unix.NF_INET_FORWARD, -160+agentOffset))
	tx.AddRule(t, "forward", "a pod's packet would look like this node's after masquerading", toPort, members.Has(ip.Dst()), refuse)

	// Every user of a member has its address. The segment's own packet keeps the socket of the packet inside it, such as a user's
	// ping to a VIP. It also keeps that packet's priority, which tells it from a packet that the user has made.
	tx.AddChain(t, "root-only", wire.Filter(unix.NF_INET_LOCAL_OUT, 310+agentOffset)) // after DNAT
	tx.AddRule(t, "root-only", "", toPort, wire.Unprivileged, wire.Priority.IsNot(encapsulated), members.Has(ip.Dst()), refuse)

	// This chain gets the packets that arrive at the segment's port.
	tx.AddChain(t, "at-port", wire.Hook{})
	tx.AddRule(t, "at-port", "", members.Lacks(ip.Src()), refuse)
	tx.AddRule(t, "at-port", "other nodes guard only this address", ip.Dst().IsNot(local), refuse)
	if s.cfg.Program == Gateway {
		// Only gateways may send an inner frame to AllGateways, the gateways' multicast MAC address.
		const innerDstMAC = 8 + 8 // after the headers of UDP and VXLAN
		tx.AddRule(t, "at-port", "", gateways.Lacks(ip.Src()), wire.Transport(innerDstMAC, 6).Is(wire.MAC(AllGateways)), refuse)
	}
	for _, name := range g.underlays {
		tx.AddRule(t, "at-port", "", wire.In(name), wire.Return)
	}
	tx.AddRule(t, "at-port", "a pod's packet with a forged source", refuse)
	tx.AddChain(t, "input", wire.Filter(unix.NF_INET_LOCAL_IN, -145+agentOffset)) // before the gateway drops all other packets to a VIP
	tx.AddRule(t, "input", "", toPort, wire.Goto("at-port"))
}

// limitMSS makes the TCP segments of routed VIPs small enough to fit into a tunnel packet on the segment.
func (s *Segment) limitMSS(tx *wire.Transaction, t wire.Table, mtu int) {
	var addrs []netip.Addr
	for _, v := range s.cfg.VIPs {
		if s.cfg.Program == Gateway && wire.IP(inet.FamilyOf(v.Addr)) == t.Family {
			addrs = append(addrs, v.Addr, v.Source())
		}
	}
	if len(addrs) == 0 {
		return
	}
	mss := mtu - tunnel.Overhead - 40 // 40, and 60 for IPv6, are the IP and TCP headers
	if t.Family == wire.IPv6 {
		mss = mtu - tunnel.OverheadIPv6 - 60
	}
	const syn = 2
	isSYN := wire.All(wire.Protocol.Is(wire.Byte(unix.IPPROTO_TCP)), wire.TCPFlags.Masked(wire.Byte(syn)).Is(wire.Byte(syn)))
	vips := addSet(tx, t, "vips", addrs)
	tx.AddChain(t, "mss-in", wire.Filter(unix.NF_INET_PRE_ROUTING, -305))
	tx.AddRule(t, "mss-in", "", isSYN, vips.Has(t.Family.Dst()), wire.LimitMSS(uint16(mss)))
	tx.AddChain(t, "mss-out", wire.Filter(unix.NF_INET_POST_ROUTING, 120)) // after SNAT
	tx.AddRule(t, "mss-out", "", isSYN, vips.Has(t.Family.Src()), wire.LimitMSS(uint16(mss)))
}

func addSet(tx *wire.Transaction, t wire.Table, name string, addrs []netip.Addr) wire.Set {
	set := wire.Set{Name: name, Key: []wire.Type{t.Family.AddrType()}}
	tx.AddSet(t, set)
	elements := make([]wire.Element, len(addrs))
	for i, a := range addrs {
		elements[i].Key = wire.Addr(a)
	}
	tx.AddElements(t, set, elements...)
	return set
}
