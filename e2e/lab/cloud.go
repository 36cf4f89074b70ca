package lab

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	nft "github.com/sallyport/sallyport/internal/netfilter/nft/wire"
)

// CloudOptions make the router of a routed lab behave like a cloud's network:
//
//   - It sends no ARP request for a node, and learns nothing from ARP.
//   - It drops a packet whose source address does not belong to the interface that sent it.
//   - It delivers a VIP to one gateway, and only that gateway may send with it.
//   - A VIP is a public address, which the nodes cannot reach through the router.
type CloudOptions struct {
	// NAT maps each IPv4 VIP 1:1 to an anchor, as AWS does. Anchors are the only addresses of eth1 on the gateways'
	// nodes. Without NAT, and for IPv6, the router routes the VIP to eth0, as Hetzner does.
	NAT bool
	// Delay is how long after a move was accepted the packets follow. See also Cloud.SetDelay.
	Delay time.Duration
	// Mover is the gateways' --mover. The default is the lab's own, which calls Lab.Cloud.
	Mover string
}

// CloudAPI is the router's address at which a cloud's API is served. The nodes can reach it.
var CloudAPI = netip.MustParseAddr("10.0.0.2")

// cloudTable has one chain for each VIP, which says where the VIP is attached, and for each gateway the connections
// that a stateful firewall would know. The firewall is off while the set "open" has eth1, the router's interface to the
// partner. The NAT is stateless, so that a move affects established connections.
const cloudTable = `table inet cloud {
	counter foreign {}
	counter inside {}
	counter firewall {}
	set open {
		type ifname
		elements = { "eth1" }
	}
	chain prerouting {
		type filter hook prerouting priority raw
		iifname "lo" accept
		icmpv6 type { nd-neighbor-solicit, nd-router-solicit, mld2-listener-report } accept
		iifname != "eth1" icmpv6 type nd-neighbor-advert drop
		jump vips
		iifname "eth1" accept
		jump own
		counter name foreign drop
	}
	chain vips {}
	chain own {}
}
`

// anchorLink is the interface that has the anchors of node j.
func anchorLink(j int) uplink { return uplink{j, 1} }

// hasAnchors reports whether node j has an interface with anchors.
func (l *Lab) hasAnchors(j int) bool {
	return l.Options.Cloud != nil && l.Options.Cloud.NAT && slices.Contains(l.Options.GatewayNodes, j)
}

// anchored reports whether the cloud maps the VIP to an anchor.
func (l *Lab) anchored(vip netip.Addr) bool {
	return l.Options.Cloud != nil && l.Options.Cloud.NAT && vip.Is4()
}

// AnchorRange is the option anchor= of a VIP in a cloud with NAT: 10.100.0.0/16 for the first VIP, and so on.
func (l *Lab) AnchorRange(vip netip.Addr) netip.Prefix {
	return netip.PrefixFrom(netip.AddrFrom4([4]byte{10, byte(100 + slices.Index(l.Options.VIPs, vip)), 0, 0}), 16)
}

// SourceOf returns the address with which node j sends a VIP's packets: its anchor, such as 10.100.j.10, or else the VIP.
func (l *Lab) SourceOf(vip netip.Addr, j int) netip.Addr {
	if !l.anchored(vip) {
		return vip
	}
	b := l.AnchorRange(vip).Addr().As4()
	return netip.AddrFrom4([4]byte{b[0], b[1], byte(j), 10})
}

// anchors returns node j's, with the length of their subnets.
func (l *Lab) anchors(j int) (all []netip.Prefix) {
	for _, v := range l.Options.VIPs {
		if l.anchored(v) && l.hasAnchors(j) {
			all = append(all, netip.PrefixFrom(l.SourceOf(v, j), 24))
		}
	}
	return all
}

// buildCloud gives the router its source checks, its neighbours, and the gateways' links with anchors.
func (l *Lab) buildCloud(r *machine) error {
	errs := []error{r.up("lo", netip.PrefixFrom(CloudAPI, 32))}
	script := cloudTable
	add := func(format string, args ...any) { script += fmt.Sprintf("add "+format+"\n", args...) }
	for i, v := range l.Options.VIPs {
		add("chain inet cloud vip%d", i)
		add("chain inet cloud vip%d_local { type route hook output priority raw; }", i) // for the router's own ICMP errors
		add(`rule inet cloud vips iifname != "eth1" %s daddr %s counter name inside drop`, familyOf(v), v)
		add("rule inet cloud vips jump vip%d", i)
	}
	for j := 1; j <= l.Options.Nodes; j++ {
		u := uplink{j, 0}
		for family, kind := range map[string]string{"ip": "ipv4_addr", "ip6": "ipv6_addr"} {
			add("set inet cloud %s { type %[2]s . %[2]s . inet_proto . inet_service . inet_service; flags dynamic; }", trackedSet(family, j), kind)
		}
		for _, a := range []netip.Addr{u.nodeAddr(), Twin(u.nodeAddr())} {
			errs = append(errs, r.fixNeighbour(u, a))
			add("rule inet cloud own iifname %q %s saddr %s accept", u.port(), familyOf(a), a)
		}
		for _, pods := range withTwins([]netip.Prefix{PodCIDR(j)}) { // as with a route for each node in the VPC
			add(`rule inet cloud own iifname %q %s saddr %s fib daddr oifname != "eth1" accept`, u.port(), familyOf(pods.Addr()), pods)
		}
		if u = anchorLink(j); l.hasAnchors(j) {
			errs = append(errs, l.plugRouter(r, u))
		}
		for _, a := range l.anchors(j) {
			errs = append(errs, r.upWith(u.port(), netip.PrefixFrom(host(a, 1), 24)), r.fixNeighbour(u, a.Addr()))
		}
	}
	return errors.Join(append(errs, r.nft(script), r.Do(l.translateICMPErrors))...)
}

// translateICMPErrors makes the NAT rewrite the packet that an error quotes (RFC 5508, section 4.2). The program nft
// cannot express a rule that corrects ICMP's checksum.
func (l *Lab) translateICMPErrors() error {
	var tx nft.Transaction
	table := nft.Table{Family: nft.IPv4, Name: "cloud"}
	tx.ReplaceTable(table)
	tx.AddChain(table, "outbound", nft.Filter(unix.NF_INET_PRE_ROUTING, -301)) // before the source changes
	tx.AddChain(table, "inbound", nft.Filter(unix.NF_INET_POST_ROUTING, 0))
	for _, v := range l.Options.VIPs {
		for _, j := range l.Options.GatewayNodes {
			if anchor := l.SourceOf(v, j); anchor != v {
				tx.AddRule(table, "outbound", "", nft.IPv4.Src().Is(nft.Addr(anchor)), nft.RewriteQuotedDst(netip.PrefixFrom(anchor, 32), v))
				tx.AddRule(table, "inbound", "", nft.IPv4.Dst().Is(nft.Addr(anchor)), nft.RewriteQuotedSrc(v, anchor))
			}
		}
	}
	conn, err := nft.Open()
	if err != nil {
		return err
	}
	return errors.Join(conn.Commit(&tx), conn.Close())
}

func trackedSet(family string, j int) string { return family + "_" + NodeName(j) }

// fixNeighbour gives the router a permanent neighbour entry for an address of a node.
func (m *machine) fixNeighbour(u uplink, a netip.Addr) error {
	link, err := m.nl.LinkByName(u.port())
	if err == nil {
		err = m.nl.NeighSet(&netlink.Neigh{LinkIndex: link.Attrs().Index, IP: a.AsSlice(), HardwareAddr: u.nodeMAC(), State: netlink.NUD_PERMANENT})
	}
	if err != nil {
		return fmt.Errorf("add neighbour %s on %s in %s: %w", a, u.port(), m.Name, err)
	}
	return nil
}

// connectAnchors gives node j the interface with its anchors. No route leads out by it.
func (l *Lab) connectAnchors(n *machine, j int) error {
	u := anchorLink(j)
	return errors.Join(l.plug(u.segment(), u.port(), n, u.ifname(), u.nodeMAC()), n.upWith(u.ifname(), l.anchors(j)...))
}

// wiresOverlap is longer than a relayed copy takes over cables on a busy machine. A veth delivers it at once.
const wiresOverlap = 400 * time.Millisecond

// attach lets node j, and no other, send and receive a VIP's packets. For a moment, both the previous node and
// node j may send. Otherwise the cloud could drop each copy of a packet that two gateways send during the change.
func (l *Lab) attach(r *machine, vip netip.Addr, j int, route func() error) error {
	u := uplink{j, 0}
	if l.anchored(vip) {
		u = anchorLink(j)
	}
	fill := strings.NewReplacer("CHAIN", fmt.Sprintf("inet cloud vip%d", slices.Index(l.Options.VIPs, vip)), "FAMILY", familyOf(vip),
		"PORT", u.port(), "SOURCE", l.SourceOf(vip, j).String(), "VIP", vip.String(), "TRACKED", trackedSet(familyOf(vip), j)).Replace
	const outbound = `
add rule CHAIN iifname "PORT" FAMILY saddr SOURCE meta l4proto { tcp, udp } add @TRACKED { FAMILY saddr . FAMILY daddr . meta l4proto . th sport . th dport }
add rule CHAIN iifname "PORT" FAMILY saddr SOURCE FAMILY saddr set VIP accept
`
	const inbound = `
flush chain CHAIN_local
add rule CHAIN_local FAMILY daddr VIP FAMILY daddr set SOURCE
add rule CHAIN iifname "eth1" FAMILY daddr VIP FAMILY daddr set SOURCE
add rule CHAIN iifname "eth1" FAMILY daddr SOURCE iifname != @open meta l4proto { tcp, udp } FAMILY daddr . FAMILY saddr . meta l4proto . th dport . th sport != @TRACKED counter name firewall drop
`
	if err := errors.Join(r.nft(fill(outbound)), route()); err != nil {
		return err
	}
	if l.Options.Wires {
		time.Sleep(wiresOverlap)
	}
	return r.nft(fill("flush chain CHAIN" + outbound + inbound))
}

// SetStatefulFirewall turns a cloud's firewall on or off. It admits only the TCP and UDP packets for a VIP that answer
// packets which the same gateway has sent. Off stands for a rule that admits the partner.
func (l *Lab) SetStatefulFirewall(on bool) error {
	r, err := l.machine(Router)
	if err != nil {
		return err
	}
	if on {
		return r.nft("flush set inet cloud open\n")
	}
	return r.nft(`add element inet cloud open { "eth1" }` + "\n")
}

// FlushFirewall makes the stateful firewall forget the connections of node j in the VIP's family.
func (l *Lab) FlushFirewall(vip netip.Addr, j int) error {
	_, err := l.Exec(Router, "nft", "flush set inet cloud "+trackedSet(familyOf(vip), j))
	return err
}

// CloudDrops counts the packets that a cloud's network has dropped.
type CloudDrops struct {
	Foreign  uint64 // their source does not belong to the interface that sent them
	Inside   uint64 // a node sent them to a VIP through the router
	Firewall uint64 // the stateful firewall does not know their connection
}

// CloudDrops reads the router's counters.
func (l *Lab) CloudDrops() (CloudDrops, error) {
	out, err := l.Exec(Router, "nft", "-j", "list", "counters", "table", "inet", "cloud")
	if err != nil {
		return CloudDrops{}, err
	}
	var listing struct {
		Nftables []struct {
			Counter struct {
				Name    string
				Packets uint64
			}
		}
	}
	if err := json.Unmarshal([]byte(out), &listing); err != nil {
		return CloudDrops{}, fmt.Errorf("read the cloud's counters: %w", err)
	}
	packets := map[string]uint64{}
	for _, o := range listing.Nftables {
		packets[o.Counter.Name] = o.Counter.Packets
	}
	return CloudDrops{Foreign: packets["foreign"], Inside: packets["inside"], Firewall: packets["firewall"]}, nil
}
