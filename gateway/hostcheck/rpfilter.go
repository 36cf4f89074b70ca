package hostcheck

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/tunnel/vxlan"
	"github.com/sallyport/sallyport/gateway/part"
	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/vip"
)

// rpFilterSamples limits how many nodes, and how many partners, are checked per VIP. The others usually give the same result.
const rpFilterSamples = 50

// rpFilterProblems reports the interfaces whose reverse-path filter drops packets to a VIP. A strict filter drops a packet if the
// route back to its source uses another interface. That can hit two kinds of packet:
//   - The nodes' tunnel packets, if the reverse lookup uses Sallyport's fwmark (src_valid_mark).
//   - A partner's packets, if the host's route to that partner uses another interface than the VIP's.
//
// vips has the VIPs that this gateway may hold, by address.
func rpFilterProblems(env part.Env, vips map[string]vip.VIP, plan cluster.Plan) []cluster.Problem {
	// marks.Value(marks.Given[addr]) is a VIP's fwmark, and marks.Value(marks.ReplySlot()) is the fwmark of partners' replies.
	marks := env.SNAT.Tunnel.Marks
	var problems []cluster.Problem
	// strictness caches each interface's mode. An interface that has a problem becomes NotStrict, so it is reported only once.
	strictness := map[string]vxlan.Strictness{"": vxlan.NotStrict}
	var currentVIP netip.Addr // the VIP that the loop below is at
	// unnumbered has the interfaces that were reported because they lack an IPv4 address. Such a problem harms only the VIP for
	// which it was found. So the loop makes these interfaces strict again, and checks them for each further VIP.
	var unnumbered []string
	// check asks the kernel whether it would accept a packet on iface, and adds a problem if not. The packet's source is
	// "from", and its destination is dstAfterNAT. The argument "to" is the VIP's address, for the message. senderKind is
	// "node" or "partner".
	check := func(iface string, from, to, dstAfterNAT netip.Addr, mark uint32, senderKind string) {
		if _, known := strictness[iface]; !known {
			strictness[iface] = env.Tunnel.StrictnessOf(iface)
		}
		isIPv4 := from.Is4() && to.Is4() && dstAfterNAT.Is4()
		if strictness[iface] == vxlan.NotStrict || from == env.NodeIP || !isIPv4 {
			return
		}
		if dropped, err := env.Tunnel.RPFilterDrops(iface, from, dstAfterNAT, mark); err != nil || !dropped {
			return
		}
		p := cluster.RPFilterStrict.On(cluster.KindSysctl.Named("net.ipv4.conf."+iface+".rp_filter"), fmt.Sprintf(
			"is 1 (or conf.all.rp_filter is), so packets from %s %s to VIP %s are dropped, "+
				"because the route back uses another interface: set it to 2", senderKind, from, to)).HarmingFamily(inet.IPv4)
		if strictness[iface] == vxlan.StrictWithoutAddress {
			unnumbered = append(unnumbered, iface)
			p = cluster.InterfaceUnnumbered.On(cluster.KindInterface.Named(iface), fmt.Sprintf(
				"has no IPv4 address, so rp_filter drops packets from %s %s to VIP %s: "+
					"give the interface any IPv4 address in your network manager", senderKind, from, to)).Harming(currentVIP)
		}
		strictness[iface] = vxlan.NotStrict
		problems = append(problems, p)
	}
	for _, v := range env.VIPs {
		v, mayHold := vips[v.Addr.String()]
		if !mayHold {
			continue
		}
		currentVIP = v.Addr
		for _, iface := range unnumbered {
			strictness[iface] = vxlan.StrictWithoutAddress
		}
		// Peers are the nodes' addresses. They send tunnel packets to v.Inside(). That is the VIP, unless the option via= of
		// --vip gives another address.
		for _, node := range plan.Peers[:min(len(plan.Peers), rpFilterSamples)] {
			check(nodeFacingInterface(v), node, v.Inside(), v.Inside(), marks.Value(marks.Given[v.Addr]), "node")
		}
		partnersChecked := 0
		// checkPartner checks a partner's packet as it is after NAT, with a pod as its destination. Only then does the kernel
		// consult the gateway's routing table for partners (package sourceroute). Any pod will do, such as plan.Members[0].
		// v.Outside() is the interface that faces the partners.
		checkPartner := func(partnerCIDR netip.Prefix, pod netip.Addr, mark uint32) {
			if partnersChecked++; partnersChecked > rpFilterSamples {
				return
			}
			check(v.Outside(), cluster.SampleAddr(partnerCIDR), v.Addr, pod, mark, "partner")
		}
		for _, c := range plan.Callbacks { // inbound connections have the VIP's fwmark
			for _, from := range c.From {
				if c.VIP == v.Addr && len(c.Pods) > 0 {
					checkPartner(from, c.Pods[0].Addr(), marks.Value(marks.Given[v.Addr]))
				}
			}
		}
		for _, route := range plan.Routes { // on outbound connections, partners send only replies
			for _, d := range route.Destinations {
				if slices.Contains(route.VIPs, v.Addr) && len(plan.Members) > 0 {
					checkPartner(d.CIDR, plan.Members[0].Addr, marks.Value(marks.ReplySlot()))
				}
			}
		}
		// If the interface is strict and has no problem yet, also check the destinations that it shares with another interface.
		if strictness[v.Outside()] != vxlan.NotStrict && len(plan.Members) > 0 {
			partnersChecked = 0
			for _, part := range overlappingDestinations(v, vips, plan) {
				checkPartner(part, plan.Members[0].Addr, marks.Value(marks.ReplySlot()))
			}
		}
	}
	return problems
}

// nodeFacingInterface returns the interface on which the nodes' tunnel packets arrive, or "" if no strict filter can apply to
// them.
func nodeFacingInterface(v vip.VIP) string {
	switch {
	case v.Via.IsValid():
		return v.ViaInterface
	case v.Cloud: // they arrive on Sallyport's own VXLAN device for cloud VIPs, whose filter is loose
		return ""
	}
	return v.Outside()
}

// rpFilterOutages returns an outage for each VIP if rp_filter drops the packets of every node, and for each route if it drops
// those of every destination. It checks only the VIPs for which hostProblems already has a problem with rp_filter.
func rpFilterOutages(env part.Env, vips []vip.VIP, plan cluster.Plan, hostProblems []cluster.Problem) (outages []cluster.Outage) {
	marks := env.SNAT.Tunnel.Marks
	for _, v := range vips {
		if v.Addr.Is6() || cluster.FaultsOf(hostProblems, v.Addr)&cluster.ReversePath == 0 || len(plan.Members) == 0 {
			continue
		}
		check := func(route, iface, senderKind string, from []netip.Addr, to netip.Addr, mark uint32) {
			from = slices.DeleteFunc(from, func(a netip.Addr) bool { return a.Is6() || a == env.NodeIP })
			passes := func(a netip.Addr) bool {
				dropped, _ := env.Tunnel.RPFilterDrops(iface, a, to, mark) // an error proves nothing
				return !dropped
			}
			canCheck := iface != "" && to.Is4() && len(from) > 0
			if canCheck && !slices.ContainsFunc(from[:min(len(from), rpFilterSamples)], passes) {
				cause := fmt.Sprintf("rp_filter on %s drops the packets of the %s: run kubectl sallyport status", iface, senderKind)
				outages = append(outages, cluster.Outage{Harm: cluster.ReversePath.Of(v.Addr), Route: route, Cause: cause})
			}
		}
		check("", nodeFacingInterface(v), "nodes", slices.Clone(plan.Peers), v.Inside(), marks.Value(marks.Given[v.Addr]))
		for _, r := range plan.Routes {
			if !slices.Contains(r.VIPs, v.Addr) {
				continue
			}
			var partners []netip.Addr
			for _, d := range r.Destinations {
				partners = append(partners, cluster.SampleAddr(d.CIDR))
			}
			check(r.Name, v.Outside(), "partners", partners, plan.Members[0].Addr, marks.Value(marks.ReplySlot()))
		}
	}
	return outages
}

// overlappingDestinations returns the address ranges that v shares with a VIP on another interface. For example, v has the
// destination 10.0.0.0/8 on eth0, and the other VIP has 10.1.0.0/16 on eth1. The result is 10.1.0.0/16, whose replies the
// filter accepts on only one of the interfaces.
func overlappingDestinations(v vip.VIP, vips map[string]vip.VIP, plan cluster.Plan) []netip.Prefix {
	var own []cluster.Destination
	var others []netip.Prefix
	for _, r := range plan.RoutesByVIP() {
		other, known := vips[r.VIP().String()]
		for _, d := range r.Destinations {
			if r.VIP() == v.Addr && !d.CIDR.IsSingleIP() {
				own = append(own, d)
			} else if known && other.Outside() != v.Outside() {
				others = append(others, d.CIDR)
			}
		}
	}
	return slices.DeleteFunc(others, func(p netip.Prefix) bool {
		return !slices.ContainsFunc(own, func(d cluster.Destination) bool { return d.Contains(cluster.SampleAddr(p)) })
	})
}
