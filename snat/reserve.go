package snat

import (
	"net/netip"

	"github.com/sallyport/sallyport/cluster"
	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// reservePorts returns the SNAT rules that keep pods from taking a port at which a Service answers inbound connections to the VIP
// (callbacks).
//
// Suppose that a Service has UDP port 5060 of the VIP, and an unrelated pod sends from port 5060 to a partner's port 5060. If
// SNAT kept the pod's port, the partner's packets for the Service would be taken for replies to that pod. So the pod gets another
// port. Only the Service's own endpoints may keep 5060. The second result is the nftables set of those endpoints.
func reservePorts(cfg Config, vip netip.Addr, callbacks []cluster.PlannedCallback) (rules []nf.Rule, sets []nf.SocketSet) {
	endpoints := nf.SocketSet{Name: "endpoints-" + vip.String()}
	servicePorts := map[cluster.Protocol][]uint16{} // sorted, as the callbacks are
	for _, c := range callbacks {
		if c.VIP != vip {
			continue
		}
		servicePorts[c.Protocol] = append(servicePorts[c.Protocol], c.Port)
		for _, pod := range c.Pods {
			if pod.Port() == c.Port {
				endpoints.Sockets = append(endpoints.Sockets, nf.Socket{Addr: pod.Addr(), Protocol: uint8(c.Protocol), Port: c.Port})
			}
		}
	}
	if len(servicePorts) > 0 {
		sets = []nf.SocketSet{endpoints}
	} else {
		endpoints.Name = "" // no set exists for a rule to name
	}
	for _, protocol := range []cluster.Protocol{cluster.TCP, cluster.UDP, cluster.SCTP} {
		// ranges are the source ports that SNAT may choose. nil means that Sallyport sets no limit, so the kernel's own apply.
		ranges := cfg.portRangesOf(protocol)
		if ranges == nil {
			ranges = kernelPortRanges
		}
		for _, portRange := range ranges {
			// A pod that sends from a Service's port is SNATed to a port in the widest part of the range that has no Service.
			reserved, gap := widestGap(portRange, servicePorts[protocol])
			if len(reserved) == 0 {
				continue
			}
			rule := nf.Rule{
				Match:  nf.Match{Protocol: nf.Protocols{protocol.String()}, SrcPortIn: reserved, NotSrcSocket: endpoints.Name},
				Action: nf.SNAT{To: vip, Ports: gap}, Why: "the port belongs to a Service",
			}
			if gap == (nf.Ports{}) { // Services have every port of this range, so fall back to the last range
				rule.Action = nf.SNAT{To: vip, Ports: ranges[len(ranges)-1]}
			}
			rules = append(rules, rule)
		}
	}
	return rules, sets
}

// widestGap returns those of the sorted ports that lie in portRange, and its widest part without any of them. That part is zero
// if there is none.
func widestGap(portRange nf.Ports, sorted []uint16) (reserved []uint16, gap nf.Ports) {
	first, widest := int(portRange.First), 0
	endAt := func(end int) {
		if end-first > widest {
			widest, gap = end-first, nf.Ports{First: uint16(first), Last: uint16(end - 1)}
		}
		first = end + 1
	}
	for _, port := range sorted {
		if portRange.First <= port && port <= portRange.Last {
			reserved = append(reserved, port)
			endAt(int(port))
		}
	}
	endAt(int(portRange.Last) + 1)
	return reserved, gap
}
