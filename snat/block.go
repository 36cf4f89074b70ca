package snat

import (
	"maps"
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/internal/inet"
	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// blockRules are the parts of a table that exist only if a VIP has a block: a CIDR of further egress IPs that move with it.
type blockRules struct {
	// Partners' replies to a block's addresses need the same fwmark as replies to a VIP. The rules in beforeConntrack set it. The
	// rules in afterConntrack drop the marked packets that turn out to belong to no connection.
	beforeConntrack, afterConntrack []nf.Rule
	chains                          []nf.Chain
	maps                            []nf.AddrMap
	sets                            []nf.Set
}

// egressMap returns the name of the nftables map from a route's ID, in the ct mark, to the route's egress IP.
func egressMap(vip netip.Addr) string { return "egress-" + vip.String() }

// blockRulesOf builds the blockRules of one address family. vips has each VIP with its fwmark. replyMark is for replies.
func blockRulesOf(cfg Config, family inet.Family, plan cluster.Plan, vips []tunnel.PolicyRoute, replyMark nf.Masked) (b blockRules) {
	for _, v := range vips {
		block, has := plan.Blocks[v.VIP]
		if !has {
			continue
		}
		sources := nf.AddrMap{Name: egressMap(v.VIP), Mask: RouteMask, To: map[uint32]netip.Addr{}}
		for _, r := range plan.Routes {
			if slices.Contains(r.VIPs, v.VIP) {
				// The key is the route's ID as it is in the ct mark, and the value the route's egress IP.
				sources.To[WithRoute(0, r.ID)] = r.Sources.Of(v.VIP)
			}
		}
		b.maps = append(b.maps, sources)
		replies := nf.Match{DstNet: block, NotIn: cfg.Tunnel.Device, Unicast: true}
		// If the block is on-link (resolved by ARP or NDP), other hosts on the link may have its unused addresses. This node's
		// pods must be able to reach those hosts. So a packet counts as a reply in only two cases:
		//   - It goes to an address that a route uses.
		//   - It arrives from the link. Any address of the block counts then, because an open connection keeps its address even
		//     if its route no longer has it.
		if link := cfg.BlockLinks[v.VIP]; link != "" {
			b.beforeConntrack = append(b.beforeConntrack, nf.Rule{
				Match: nf.Match{DstNet: block, In: link, Unicast: true}, Action: nf.Goto{Chain: "to-block"},
			})
			replies.DstSet = "in-use-" + v.VIP.String()
			b.sets = append(b.sets, nf.Set{Name: replies.DstSet, Addrs: plan.InBlock(v.VIP)})
		}
		b.beforeConntrack = append(b.beforeConntrack, nf.Rule{Match: replies, Action: nf.Goto{Chain: "to-block"}})
		b.afterConntrack = append(b.afterConntrack, nf.Rule{
			Match: nf.Match{DstNet: block, Mark: &replyMark}, Action: nf.Goto{Chain: "block-unmatched"},
		})
	}
	if b.maps == nil {
		return b
	}
	// The chain to-block passes packets on to the chain "reply", which marks them. A block may overlap the cluster's own
	// addresses by mistake (NotInBlocks), and packets to those are left alone.
	var clusterParts []nf.Rule
	for _, p := range plan.NotInBlocks {
		if family.Has(p.Addr()) {
			clusterParts = append(clusterParts, nf.Rule{
				Match: nf.Match{DstNet: p}, Action: nf.Return{}, Why: "the cluster uses this part of a block",
			})
		}
	}
	b.chains = []nf.Chain{
		{Name: "to-block", Rules: append(clusterParts, nf.Rule{Action: nf.Goto{Chain: "reply"}})},
		// Drop the packets that belong to no connection. A block's addresses are not local, so the host would otherwise send
		// them back to the router.
		{Name: "block-unmatched", Rules: []nf.Rule{
			{
				Match: nf.Match{Protocol: nf.ICMP(family)}, Action: nf.Drop{},
				Why: "the gateway reads solicitations and the replies to its pings from packet sockets",
			},
			{Count: RefusedUnmatched, Action: nf.Drop{}},
		}},
	}
	return b
}

// sourceRules returns all SNAT rules of a VIP. reserve goes first: its rules keep SNAT off the ports at which Services accept
// inbound connections (see reservePorts). With a block, the rules look each route's address up in a map, so the number of rules
// does not depend on the addresses in use.
func sourceRules(cfg Config, plan cluster.Plan, v tunnel.PolicyRoute, reserve []nf.Rule) []nf.Rule {
	if _, has := plan.Blocks[v.VIP]; !has {
		return slices.Concat(reserve, lowerRangeRules(cfg, v.Source(), plan.Callbacks), snatRules(cfg, v.Source()))
	}
	// SNAT normally takes source ports from the range above the NodePorts. If one destination uses about half of them or more, it
	// is "crowded", and some of its connections get ports from the range below. Collect this VIP's egress IPs that have a crowded
	// destination. c.VIP is such an egress IP, and Blocks.VIP returns the VIP that it moves with.
	var crowded []netip.Addr
	for _, c := range cfg.Crowded {
		if plan.Blocks.VIP(c.VIP) == v.VIP {
			crowded = append(crowded, c.VIP)
		}
	}
	var lowerRange []nf.Rule
	for _, addr := range cluster.SortedAddrs(crowded) {
		for _, rule := range lowerRangeRules(cfg, addr, plan.Callbacks) {
			rule.Match = fromSource(cfg, plan, rule.Match, addr, v.Mark)
			lowerRange = append(lowerRange, rule)
		}
	}
	rules := slices.Concat(reserve, lowerRange, snatRules(cfg, v.VIP))
	// Keep each rule's port range, but take the address from the map. The last rule drops a packet whose route is not in the map.
	for i := range rules {
		rules[i].Action = nf.SNAT{By: egressMap(v.VIP), Ports: rules[i].Action.(nf.SNAT).Ports}
	}
	return append(rules, nf.Rule{Count: RefusedVIP, Action: nf.Drop{}, Why: "the route has just gone"})
}

// fromSource narrows a match to the new connections that will be SNATed to source, an egress IP. It matches their ct mark, which
// has the VIP's mark and the route's ID. mark is that of the VIP that source moves with.
func fromSource(cfg Config, plan cluster.Plan, m nf.Match, source netip.Addr, mark uint32) nf.Match {
	m.ConnMark = &nf.Masked{Value: mark, Mask: cfg.Tunnel.Marks.Mask}
	vip := plan.Blocks.VIP(source)
	if _, has := plan.Blocks[vip]; !has {
		return m
	}
	m.ConnMarkIn = &nf.MaskedValues{Mask: RouteMask, Values: []uint32{0}} // no route has the ID 0, and the list must not be empty
	for _, r := range plan.Routes {
		if slices.Contains(r.EgressIPs(), source) {
			m.ConnMarkIn.Values = append(m.ConnMarkIn.Values, WithRoute(0, r.ID))
		}
	}
	return m
}

// WorstIn returns the n destinations that use the largest share of a source port range, over a VIP and all addresses of its
// block.
func (c *PortCount) WorstIn(vip netip.Addr, block netip.Prefix, n int) []PortUse {
	uses := c.Worst(vip, n) // those of the VIP itself
	for key := range c.used {
		if !block.Contains(key.vip) {
			continue
		}
		// c.used has a key for each port range of a destination, and Towards returns the destination's fullest range. Add the
		// destination only at the key of that range, so that it is listed once. key.vip is an egress IP of the block.
		if u, _ := c.Towards(key.vip, key.to); u.Range == c.portRanges[key.rangeIndex] {
			u.Source = key.vip
			uses = append(uses, u)
		}
	}
	slices.SortFunc(uses, PortUse.Compare)
	return uses[:min(n, len(uses))]
}

// Sources returns the source addresses that have connections.
func (u Usage) Sources() []netip.Addr {
	sources := map[netip.Addr]bool{}
	for c := range u {
		sources[c.VIP] = true
	}
	return slices.Collect(maps.Keys(sources))
}
