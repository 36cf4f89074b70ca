package cluster

import (
	"cmp"
	"net/netip"
	"slices"
)

// On a host without Kubernetes, a hand-written Pod can list a subnet in place of an address. It then stands for all Docker or
// Podman containers in that subnet, and Pod.Addrs has all of its addresses. This file has the helpers and the checks for such Pods.

// subnetOf returns the Pod's subnet that has the address, or the zero Prefix.
func (p *Pod) subnetOf(addr netip.Addr) netip.Prefix {
	for _, subnet := range p.Subnets {
		if subnet.Contains(addr) {
			return subnet
		}
	}
	return netip.Prefix{}
}

// addrAsWritten returns the subnet of the Pod's manifest that contains addr, or else addr. Problems that use this text are equal
// for all addresses of a subnet, and so appear only once.
func (p *Pod) addrAsWritten(addr netip.Addr) string {
	if subnet := p.subnetOf(addr); subnet.IsValid() {
		return subnet.String()
	}
	return addr.String()
}

// sharedAddrs returns what two pods with one address have in common: that address, or the smaller of their subnets.
func sharedAddrs(a, b podAddr) string {
	switch ofA, ofB := a.pod.subnetOf(a.addr), b.pod.subnetOf(b.addr); {
	case !ofA.IsValid() || !ofB.IsValid():
		return a.addr.String()
	case ofA.Bits() > ofB.Bits():
		return ofA.String()
	default:
		return ofB.String()
	}
}

// isHandWritten reports whether the Pod stands for whichever container has one of its addresses, rather than for one particular
// pod. Such a Pod was written by hand, so no API server will report a new pod at the address.
func (p *Pod) isHandWritten() bool { return p.UID == "" || len(p.Subnets) > 0 }

// sampleAddrs returns the Pod's addresses, with only one for each subnet. That is the address which Docker and Podman assign
// first: the subnet's third, after the network's address and the bridge's.
func (p *Pod) sampleAddrs() []netip.Addr {
	return slices.DeleteFunc(slices.Clone(p.Addrs), func(addr netip.Addr) bool {
		subnet := p.subnetOf(addr)
		return subnet.IsValid() && addr != subnet.Addr().Next().Next()
	})
}

// SubnetsOf returns the subnets that the pods stand for.
func SubnetsOf(pods []Pod) (subnets []netip.Prefix) {
	for i := range pods {
		subnets = append(subnets, pods[i].Subnets...)
	}
	return subnets
}

// noteSharedPodCIDRs adds a note for each Node whose pod CIDR overlaps another Node's, as with Docker's default network.
func (s Snapshot) noteSharedPodCIDRs(found *problems) {
	type podCIDR struct {
		netip.Prefix
		node string
	}
	var all []podCIDR
	for _, n := range s.Nodes {
		for _, cidr := range n.PodCIDRs {
			all = append(all, podCIDR{cidr, n.Name})
		}
	}
	slices.SortFunc(all, func(a, b podCIDR) int { return cmp.Or(a.Prefix.Compare(b.Prefix), cmp.Compare(a.node, b.node)) })
	var outer podCIDR
	for _, c := range all {
		switch {
		case !outer.Overlaps(c.Prefix):
			outer = c
		case outer.node != c.node:
			found.add(nodeObject(c.node), "spec.podCIDRs", PodCIDRsOverlap,
				"%s overlaps %s of Node %s, and gateways drop the traffic of an address that pods on two nodes have: give each node its own subnet", c.Prefix, outer.Prefix, outer.node)
		}
	}
}

// noteSubnetsOutsidePodCIDRs adds a note for each subnet outside its Node's pod CIDRs, as after copying another host's Pod.
func (s Snapshot) noteSubnetsOutsidePodCIDRs(found *problems) {
	for i := range s.Pods {
		p := &s.Pods[i]
		for _, subnet := range p.Subnets {
			lacks := func(n Node) bool {
				return n.Name == p.Node && len(n.PodCIDRs) > 0 && !slices.ContainsFunc(n.PodCIDRs, subnet.Overlaps)
			}
			if slices.ContainsFunc(s.Nodes, lacks) {
				found.add(podObject(p), "status.podIPs", SubnetOutsidePodCIDR,
					"%s is in no pod CIDR of Node %s: correct the subnet or spec.nodeName, or add the subnet to the Node's podCIDRs",
					subnet, p.Node)
			}
		}
	}
}
