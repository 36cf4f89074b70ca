package cluster

import (
	"net/netip"

	"github.com/sallyport/sallyport/internal/netfilter"
)

// This file turns the planned callbacks (inbound connections to a VIP) into input for nftables: a lookup of the allowed source
// CIDRs, and the DNAT to the Services' pods.

// listID identifies a list of callers (the source CIDRs of a callback) by its backing array. Callbacks that share one slice get
// the same listID, so their CIDRs need not be compared.
type listID struct {
	first *netip.Prefix
	size  int
}

func idOf(list []netip.Prefix) listID {
	if len(list) == 0 {
		return listID{}
	}
	return listID{&list[0], len(list)}
}

// CallerLists groups the callbacks that have the same VIP, route and list of callers (From). lists has the first callback of
// each group. index[i] is the number of the group that callbacks[i] is in. If the ports 80 and 443 share their callers and port
// 22 has others, lists has the callbacks of 80 and 22, and index is [0 0 1].
func CallerLists(callbacks []PlannedCallback) (lists []PlannedCallback, index []int) {
	type key struct {
		list  listID
		vip   netip.Addr
		route uint16
	}
	known := map[key]int{}
	for _, c := range callbacks {
		k := key{idOf(c.From), c.VIP, c.Route}
		if _, has := known[k]; !has {
			known[k], lists = len(lists), append(lists, c)
		}
		index = append(index, known[k])
	}
	return lists, index
}

// CallerClassifier returns a classifier (an nftables lookup) that matches an inbound packet if its source may connect to that
// VIP and port. value gives the number that a match yields.
//
// The classifier's fields are named for outbound packets, so their roles are swapped here. A Source is the VIP and port that the
// packet goes to. It points to a class, which is one list of callers. Each Target of that class is a CIDR that may send.
func CallerClassifier(name string, callbacks []PlannedCallback, value func(PlannedCallback, netip.Prefix) uint32) netfilter.Classifier {
	out := netfilter.Classifier{Name: name, Inbound: true}
	lists, index := CallerLists(callbacks)
	for _, c := range lists {
		targets := make([]netfilter.Target, len(c.From))
		for i, from := range c.From {
			targets[i] = netfilter.Target{CIDR: from, Value: value(c, from)}
		}
		out.Classes = append(out.Classes, targets)
	}
	for i, c := range callbacks {
		out.Sources = append(out.Sources, netfilter.Source{Addr: c.VIP, Protocol: uint8(c.Protocol), Port: c.Port, Class: index[i]})
	}
	return out
}

// CallbackDNAT returns the DNAT load balancing of the callbacks: the pods behind each VIP and port.
func CallbackDNAT(name string, callbacks []PlannedCallback) netfilter.LoadBalancer {
	out := netfilter.LoadBalancer{Name: name}
	for _, c := range callbacks {
		// By are the endpoints. Ports with the same Group, here those of one Service, share a client's session affinity.
		out.Ports = append(out.Ports, netfilter.BalancedPort{
			Addr: c.VIP, Protocol: uint8(c.Protocol), Port: c.Port, By: c.Pods, Affinity: c.Affinity, Group: c.Service,
		})
	}
	return out
}
