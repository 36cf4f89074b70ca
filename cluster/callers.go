package cluster

import (
	"net/netip"

	"github.com/sallyport/sallyport/internal/netfilter"
)

// This file turns the planned callbacks (inbound connections to a VIP) into input for nftables: a lookup of the allowed source
// CIDRs, and the DNAT to the Services' pods.

// listID identifies a list of callers (the source CIDRs of a callback) by its backing array. Ports that share a list are so
// found without comparing its elements.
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
// each group, and index[i] is the position in lists of the group of callbacks[i].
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
// An inbound classifier swaps the roles that its field names suggest: Sources match the packet's destination, and Targets its
// source. A class is one list of callers, which several ports can share.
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
		out.Ports = append(out.Ports, netfilter.BalancedPort{
			Addr: c.VIP, Protocol: uint8(c.Protocol), Port: c.Port, By: c.Pods, Affinity: c.Affinity, Group: c.Service,
		})
	}
	return out
}
