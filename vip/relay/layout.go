package relay

import (
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/internal/netfilter/nft/wire"
	"github.com/sallyport/sallyport/vip"
)

// Layout has all inputs of the nftables rules of a RoutedRelay, and builds them. A routed VIP is one that BGP or a cloud's API
// moves, so the network may deliver its packets to any gateway. The rules forward them to the holder over the "segment", the
// VXLAN network between the gateways.
type Layout struct {
	VIPs         []Routed
	Device       string   // the segment's VXLAN device
	SegmentIndex int      // the interface index of Device
	Underlays    []string // the host's real interfaces, on which the network may deliver packets
	// HealthPort is a TCP port at the VIPs that is never relayed, so that only the holder answers there; 0: none.
	HealthPort uint16
	TunnelPort uint16

	// The rest is for cloud VIPs, which a cloud's API moves between the gateways. For those the nodes join the segment too.
	MAC, AllGateways net.HardwareAddr                // this host's MAC on the segment, and the gateways' multicast MAC
	Nodes            map[netip.Addr]net.HardwareAddr // the other hosts on the segment, by each of their addresses
	Headerless       []string                        // the underlays without Ethernet headers, such as WireGuard's
	// NoOtherGateway is true if this is the only gateway. The rules must then send nothing to AllGateways: the device has no FDB
	// entry for that MAC, and would flood the packet to every node.
	NoOtherGateway bool

	usesHeldSet bool // in the place of route lookups: see held.go
}

// Routed is a routed VIP.
type Routed struct {
	vip.VIP
	// Exit is for the seconds after a failover in which a cloud still accepts the VIP's outgoing packets only from the old
	// holder. If Exit is set, the new holder meanwhile copies those packets to the other gateways. Each of them sends the copies
	// to the partners by its own Exit.
	Exit *Exit
}

// Exit is where a gateway sends packets to partners.
type Exit struct {
	Interface string
	Index     int
	Router    netip.Addr
}

// The kinds of a VIP's counters and chains.
const (
	sent        = "sent"         // packets to the VIP that this host relays to the holder
	received    = "received"     // relayed packets that reach this host as the holder
	outbound    = "outbound"     // copies of the holder's outgoing packets that this host sends to partners
	fromNetwork = "from-network" // packets to the VIP that arrive on an underlay
	fromSegment = "from-segment" // packets to the VIP that arrive on the segment
)

// name returns the name of the VIP's counter or chain of a kind.
func (v Routed) name(kind string) string {
	return kind + "-" + strings.ReplaceAll(v.Addr.String(), ":", "_")
}

func (v Routed) ip() wire.Family { return wire.IP(inet.FamilyOf(v.Addr)) }

func setOf(name string, ip wire.Family) wire.Set {
	return wire.Set{Name: name + "-" + ip.String(), Key: []wire.Type{ip.AddrType()}}
}

// leavingSetOf returns the nftables set of the VIPs that this host still has but is about to give up. Their packets are relayed
// to the next holder already. a only selects the address family.
func leavingSetOf(a netip.Addr) wire.Set {
	set := setOf(leavingSet, wire.IP(inet.FamilyOf(a)))
	set.Expires = true
	return set
}

// settledSetOf returns the nftables set that ends the copying of outgoing packets (see Routed.Exit). A VIP's SNAT address is
// added once the cloud delivers the VIP to this holder. a only selects the address family.
func settledSetOf(a netip.Addr) wire.Set { return setOf("settled", wire.IP(inet.FamilyOf(a))) }

func (l Layout) hasCloud() bool {
	return slices.ContainsFunc(l.VIPs, func(v Routed) bool { return v.Cloud })
}

// kernelRequirements names the kernel features that the rules need, for error messages.
func (l Layout) kernelRequirements() string {
	const always = "CONFIG_NF_TABLES_NETDEV and CONFIG_NFT_FWD_NETDEV"
	if l.hasCloud() {
		return "Linux 5.16 with CONFIG_NETFILTER_EGRESS, CONFIG_NFT_DUP_NETDEV, " + always
	}
	return always + ", with CONFIG_NFT_FIB_NETDEV or CONFIG_NETFILTER_EGRESS"
}

// rules adds rules to the table of a RoutedRelay.
type rules struct{ *wire.Transaction }

func (r rules) add(chain string, parts ...wire.Statement) {
	r.AddRule(routedRelayTable, chain, "", parts...)
}

func (r rules) chain(name string, hook wire.Hook) string {
	r.AddChain(routedRelayTable, name, hook)
	return name
}

// buildTable recreates the table.
func (l Layout) buildTable(tx *wire.Transaction) {
	r := rules{tx}
	tx.ReplaceTable(routedRelayTable)
	for _, a := range []netip.Addr{netip.IPv4Unspecified(), netip.IPv6Unspecified()} {
		tx.AddSet(routedRelayTable, leavingSetOf(a))
		tx.AddSet(routedRelayTable, settledSetOf(a))
	}
	if l.hasCloud() {
		l.addNodes(tx) // the map from each node's address to its MAC
	}
	if l.usesHeldSet {
		r.addHeldSets()
	}
	addSplitChains(tx, routedRelayTable) // for the end of the GRO detour: see relayInbound
	for _, v := range l.VIPs {
		for _, kind := range []string{sent, received, outbound} {
			tx.AddCounter(routedRelayTable, v.name(kind), wire.Counts{})
		}
		l.relayInbound(r, v)
	}
	ingress := wire.Filter(unix.NF_NETDEV_INGRESS, -500)
	for i, iface := range l.Underlays { // an interface's name may not be a valid chain name
		l.dispatch(r, r.chain("in"+strconv.Itoa(i), ingress.On(iface)), fromNetwork, Routed.Source)
	}
	segment := r.chain("segment-in", ingress.On(l.Device))
	l.dispatch(r, segment, fromSegment, func(v Routed) netip.Addr { return v.Addr })
	if l.hasCloud() {
		l.relayOutbound(r, segment) // the copies of outgoing packets: see Routed.Exit
	}
}

// dispatch adds rules to a base chain that send each VIP's packets on to that VIP's own chain. kind says which: fromNetwork or
// fromSegment. Other packets cost one lookup.
//
// destination returns the address by which a VIP's packets are recognized. On an underlay that is Routed.Source, the VIP's SNAT
// address, because a cloud may have translated the VIP to a private address of this host.
func (l Layout) dispatch(r rules, chain, kind string, destination func(Routed) netip.Addr) {
	for _, ip := range []wire.Family{wire.IPv4, wire.IPv6} {
		chains := map[string]string{}
		for _, v := range l.VIPs {
			if v.ip() == ip {
				chains[wire.Addr(destination(v))] = v.name(kind)
			}
		}
		if len(chains) > 0 {
			// The packet type leaves out frames that a card overhears in promiscuous mode.
			r.add(chain, wire.PacketType.Is(wire.Byte(unix.PACKET_HOST)), wire.EtherTypeIs(ip), wire.GotoBy(chains, ip.Dst()))
		}
	}
	l.relayBlocks(r, chain, kind) // a block is a CIDR of further egress IPs that moves with a VIP
}

// relayInbound adds the chains for the packets to one VIP.
func (l Layout) relayInbound(r rules, v Routed) {
	ip := wire.EtherTypeIs(v.ip())
	toHolder := r.chain(v.name(sent), wire.Hook{})
	// The kernel cannot send a tunnel packet that GRO has merged. So tunnel packets first take a detour through lo that splits
	// them (toSplit), and are forwarded when they return in splitChain (fromSplit). The detour overwrites the skb priority. In a
	// cloud, that field "tags" a partner's relayed packet (cloud.go), so a tagged packet skips the detour.
	r.add(toHolder, wire.Count(v.name(sent)), isNotTagged, toSplit(v.Addr, l.TunnelPort))
	r.add(toHolder, wire.Forward(v.Addr, l.SegmentIndex))
	r.add(splitChain, fromSplit(v.Addr, l.SegmentIndex))
	// unlessHolder adds rules that apply the statement if this host is giving up the VIP, or does not have it.
	unlessHolder := func(chain string, then wire.Statement) {
		r.add(chain, ip, leavingSetOf(v.Addr).Has(v.ip().Dst()), then)
		r.add(chain, l.lacksDst(v), then)
	}
	network, segment := r.chain(v.name(fromNetwork), wire.Hook{}), r.chain(v.name(fromSegment), wire.Hook{})
	if v.Cloud {
		l.relayInboundInCloud(r, v, unlessHolder)
		return
	}
	l.dropStandbyHealthChecks(r, network, v)
	unlessHolder(network, wire.Goto(toHolder))
	unlessHolder(segment, wire.Goto(toHolder))
	r.add(segment, wire.Count(v.name(received)))
}

// dropStandbyHealthChecks drops the health checks for a VIP that this host does not have.
func (l Layout) dropStandbyHealthChecks(r rules, chain string, v Routed) {
	const syn, ack = 0x02, 0x10 // only a SYN is dropped: other packets may be replies to a connection SNATed to this port
	if l.HealthPort != 0 {
		isSYN := wire.TCPFlags.Masked(wire.Byte(syn | ack)).Is(wire.Byte(syn))
		r.add(chain, toPort(unix.IPPROTO_TCP, l.HealthPort), isSYN, l.lacksDst(v), wire.Drop)
	}
}

func toPort(protocol uint8, port uint16) wire.Statement {
	return wire.All(wire.Protocol.Is(wire.Byte(protocol)), wire.DstPort.Is(wire.Big16(port)))
}
