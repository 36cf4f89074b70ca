package snat

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// SNAT must not use the NodePorts. With the default of 30000-32767, that leaves a VIP a lower range of source ports, 1024-29999,
// and an upper range, 32768-65535. A connection normally stays in the range of its original port, and Linux gives pods ports from
// 32768 up. So the upper range can run out while the lower one is idle. This file then moves some new connections to the lower
// range.

// Crowded is a destination that uses many of a VIP's source ports.
type Crowded struct {
	VIP netip.Addr
	To  Destination
	// Percent is the share of new connections that are moved from the upper to the lower range, from 1 to 100.
	Percent uint8
}

// A destination is crowded once it uses as many ports as crowdedFraction of the upper range. The rest leaves room for the
// connections that begin before the ports are next counted.
//
// A lower fraction would do harm, because moving has a risk. Say a pod's port 40000 is SNATed to port 2000, and the connection
// closes. When the pod reuses port 40000, conntrack replaces the old entry, and so frees port 2000 early. The next pod to get
// port 2000 may then meet the partner's TIME_WAIT.
const crowdedFraction = 0.5

// lowerAndUpper returns the indexes in ranges of the unprivileged port ranges below and above the NodePorts. hasBoth is false if
// one is missing.
func lowerAndUpper(ranges []nf.Ports) (lower, upper int, hasBoth bool) {
	lower, upper = len(ranges)-2, len(ranges)-1
	return lower, upper, lower >= 0 && ranges[lower].First >= 1024
}

// Crowded returns the crowded destinations, sorted. New connections are divided so that both ranges are equally full.
func (c *PortCount) Crowded() []Crowded {
	lower, upper, hasBoth := lowerAndUpper(c.portRanges)
	var all []Crowded
	// The two tallies count the destination's used ports in the ranges above and below the NodePorts.
	for key, above := range c.used {
		if !hasBoth || key.rangeIndex != upper {
			continue
		}
		below := cmp.Or(c.used[rangeKey{key.vip, key.to, lower}], &tally{})
		if float64(above.all+below.all) < crowdedFraction*float64(size(c.portRanges[upper])) {
			continue
		}
		toLower := weight(usableLowerPorts(c.portRanges[lower], key.to, c.tunnelPort), *below)
		toUpper := weight(c.portRanges[upper], *above)
		percent := 100 * toLower / cmp.Or(toLower+toUpper, 1)
		if percent > 99 { // the upper range is so full that the kernel would find no port there
			percent = 100
		}
		all = append(all, Crowded{VIP: key.vip, To: key.to, Percent: uint8(max(percent, 1))})
	}
	slices.SortFunc(all, func(a, b Crowded) int {
		return cmp.Or(a.VIP.Compare(b.VIP), a.To.Addr.Compare(b.To.Addr), cmp.Compare(a.To.Port, b.To.Port), cmp.Compare(a.To.Protocol, b.To.Protocol))
	})
	return all
}

// closedPerFree is how many ports in TIME_WAIT weigh as much as one free port. They weigh little, because kernels before 6.5
// cannot reuse them. So they matter only when both ranges are almost full.
const closedPerFree = 32

// weight returns a number to which a range's share of the new connections is proportional. It is the number of free ports, times
// the fraction of the range that is free. Without that second factor, the fuller range would stay fuller.
//
// A port counts as free unless its entry will still exist at the next count (t.lasting).
func weight(portRange nf.Ports, t tally) float64 {
	free := max(float64(size(portRange)-t.lasting), float64(t.timeWait)/closedPerFree)
	return free * free / float64(size(portRange))
}

// lowerRangeRules returns the SNAT rules that move some connections to a VIP's crowded destinations into the lower range.
func lowerRangeRules(cfg Config, vip netip.Addr, callbacks []cluster.PlannedCallback) (rules []nf.Rule) {
	ranges := cfg.portRanges()
	lower, upper, hasBoth := lowerAndUpper(ranges)
	for _, c := range cfg.Crowded {
		protocol := cluster.Protocol(c.To.Protocol)
		if !hasBoth || c.VIP != vip || !mayUseLowerRange(vip, protocol, callbacks) {
			continue
		}
		from := nf.Ports{First: ranges[lower].Last + 1, Last: ranges[upper].Last} // a pod's port among the NodePorts gets the upper range too
		ports := usableLowerPorts(ranges[lower], c.To, cfg.Tunnel.Port)
		rules = append(rules, nf.Rule{
			// A Percent of 0 matches all packets, so 100 becomes 0.
			Match: nf.Match{
				Dst: c.To.Addr, Protocol: nf.Protocols{protocol.String()},
				SrcPorts: from, DstPort: c.To.Port, Percent: c.Percent % 100,
			},
			Action: nf.SNAT{To: vip, Ports: ports}, Why: "the destination is crowded",
		})
	}
	return rules
}

// mayUseLowerRange reports whether connections may be moved to the lower port range. It is false for UDP and SCTP if the VIP
// accepts inbound connections (callbacks) in that protocol. The pods that serve them must keep their source ports, and other pods
// must not get those ports (see reservePorts). A TCP client does not connect from its listening port.
func mayUseLowerRange(vip netip.Addr, protocol cluster.Protocol, callbacks []cluster.PlannedCallback) bool {
	isOnVIP := func(b cluster.PlannedCallback) bool { return b.VIP == vip && b.Protocol == protocol }
	return protocol == cluster.TCP || !slices.ContainsFunc(callbacks, isOnVIP)
}

// usableLowerPorts returns the part of the lower range to which connections to the destination can be moved.
func usableLowerPorts(lower nf.Ports, to Destination, tunnelPort uint16) nf.Ports {
	if cluster.Protocol(to.Protocol) == cluster.UDP {
		_, lower = widestGap(lower, []uint16{tunnelPort}) // the widest part without the tunnel's port; see portRangesOf
	}
	return lower
}
