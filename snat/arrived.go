package snat

import nf "github.com/sallyport/sallyport/netfilter"

// Arrived counts the nodes' tunnel packets to the VIPs, before the host's firewall.
const Arrived = "tunnel_arrived"

// CountArrived adds that counter to a Table. The counters around the firewall cannot tell those packets from a port scan.
func CountArrived(t *nf.Table, port uint16) {
	t.Counters = append(t.Counters, Arrived)
	for _, c := range t.Chains {
		for i := range c.Rules {
			if r := &c.Rules[i]; c.Hook == nf.InputBefore && r.Match.DstSet == ends && r.Match.DstPort == port && r.Count == "" {
				r.Count = Arrived
			}
		}
	}
}
