package hostcheck

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/tunnel/vxlan"
	"github.com/sallyport/sallyport/gateway/part"
	"github.com/sallyport/sallyport/vip"
)

// rpFilterSamples limits how many nodes, and how many partners, are checked per VIP. The others usually give the same result.
const rpFilterSamples = 50

// rpFilterProblems reports the interfaces whose reverse-path filter drops packets to a VIP. That hits tunnel packets if
// the reverse lookup uses our mark (src_valid_mark), and the replies of partners that are routed by another interface.
func rpFilterProblems(env part.Env, vips map[string]vip.VIP, plan cluster.Plan) []cluster.Problem {
	marks := env.SNAT.Tunnel.Marks
	var problems []cluster.Problem
	strictness := map[string]vxlan.Strictness{"": vxlan.NotStrict} // by interface, until a problem names it
	var checked netip.Addr                                         // the VIP
	var unnumbered []string                                        // these harm only their own VIPs, so each VIP gets a problem
	// check asks the kernel whether it would accept a packet on iface from the address from to end. to is the VIP to name in the
	// problem, and who says whether from is a node or a partner.
	check := func(iface string, from, to, end netip.Addr, mark uint32, who string) {
		if _, known := strictness[iface]; !known {
			strictness[iface] = env.Tunnel.StrictnessOf(iface)
		}
		if strictness[iface] == vxlan.NotStrict || from == env.NodeIP || !from.Is4() || !to.Is4() || !end.Is4() {
			return
		}
		if refused, err := env.Tunnel.RPFilterDrops(iface, from, end, mark); err != nil || !refused {
			return
		}
		p := cluster.Problem{
			Object: cluster.KindSysctl.Named("net.ipv4.conf." + iface + ".rp_filter"), Reason: cluster.Misconfigured, Effect: cluster.Drop, Harm: cluster.ReversePath.OfFamily(false),
			Message: fmt.Sprintf("is 1 (or conf.all.rp_filter is), so packets from %s %s to VIP %s are dropped, because the route back uses another interface: set it to 2", who, from, to),
		}
		if strictness[iface] == vxlan.StrictWithoutAddress {
			p.Harm = cluster.ReversePath.Of(checked)
			unnumbered = append(unnumbered, iface)
			p.Object = cluster.KindInterface.Named(iface)
			p.Message = fmt.Sprintf("has no IPv4 address, so rp_filter drops packets from %s %s to VIP %s: give the interface any IPv4 address in your network manager", who, from, to)
		}
		strictness[iface] = vxlan.NotStrict
		problems = append(problems, p)
	}
	for _, v := range env.VIPs {
		v, mayHold := vips[v.Addr.String()]
		if !mayHold {
			continue
		}
		checked = v.Addr
		for _, iface := range unnumbered {
			strictness[iface] = vxlan.StrictWithoutAddress
		}
		for _, node := range plan.Peers[:min(len(plan.Peers), rpFilterSamples)] {
			check(nodeFacingInterface(v), node, v.Inside(), v.Inside(), marks.Value(marks.Given[v.Addr]), "node")
		}
		asked := 0
		// Check partners' packets with a pod as their destination: only then does the kernel consult package sourceroute's
		// table.
		partner := func(within netip.Prefix, pod netip.Addr, mark uint32) {
			if asked++; asked > rpFilterSamples {
				return
			}
			check(v.Outside(), cluster.SampleAddr(within), v.Addr, pod, mark, "partner")
		}
		for _, c := range plan.Callbacks {
			for _, from := range c.From {
				if c.VIP == v.Addr && len(c.Pods) > 0 {
					partner(from, c.Pods[0].Addr(), marks.Value(marks.Given[v.Addr]))
				}
			}
		}
		for _, route := range plan.Routes {
			for _, d := range route.Destinations {
				if slices.Contains(route.VIPs, v.Addr) && len(plan.Members) > 0 {
					partner(d.CIDR, plan.Members[0].Addr, marks.Value(marks.ReplySlot()))
				}
			}
		}
		if strictness[v.Outside()] != vxlan.NotStrict && len(plan.Members) > 0 {
			asked = 0
			for _, part := range overlappingDestinations(v, vips, plan) {
				partner(part, plan.Members[0].Addr, marks.Value(marks.ReplySlot()))
			}
		}
	}
	return problems
}

// nodeFacingInterface returns the interface on which the nodes' tunnel packets meet a filter, or "".
func nodeFacingInterface(v vip.VIP) string {
	switch {
	case v.Via.IsValid():
		return v.ViaInterface
	case v.Cloud: // nodes' packets arrive on the segment, whose filter is loose
		return ""
	}
	return v.Outside()
}

// rpFilterOutages returns the VIPs whose filter drops all nodes' packets, and the routes whose filter drops all partners'.
func rpFilterOutages(env part.Env, vips []vip.VIP, plan cluster.Plan, watched []cluster.Problem) (outages []cluster.Outage) {
	marks := env.SNAT.Tunnel.Marks
	for _, v := range vips {
		if v.Addr.Is6() || cluster.FaultsOf(watched, v.Addr)&cluster.ReversePath == 0 || len(plan.Members) == 0 {
			continue
		}
		check := func(route, iface, who string, from []netip.Addr, to netip.Addr, mark uint32) {
			from = slices.DeleteFunc(from, func(a netip.Addr) bool { return a.Is6() || a == env.NodeIP })
			passes := func(a netip.Addr) bool {
				refused, _ := env.Tunnel.RPFilterDrops(iface, a, to, mark) // an error proves nothing
				return !refused
			}
			if iface != "" && to.Is4() && len(from) > 0 && !slices.ContainsFunc(from[:min(len(from), rpFilterSamples)], passes) {
				cause := fmt.Sprintf("rp_filter on %s drops the packets of the %s: run kubectl sallyport status", iface, who)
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

// overlappingDestinations returns the destinations of other interfaces' VIPs that lie inside a destination of v. The filter
// accepts the replies from such a range on only one interface.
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
