package cluster

import (
	"net/netip"
	"slices"
)

// DNSInspectedPods returns the sorted addresses of the pods whose DNS responses an agent inspects: those with a route that has a
// hostname.
//
// It leaves out DNS servers: the cluster's DNS pods, and the pods at the addresses in servers. An inspected response may be held
// back until the VIP's holder has resolved the name, and the holder asks those very servers. If their own upstream responses were
// held back too, each would wait for the other.
func DNSInspectedPods(plan Plan, pods []Pod, servers []netip.AddrPort) (addrs []netip.Addr) {
	isDNSServer := map[netip.Addr]bool{}
	for i := range pods {
		p := &pods[i]
		if isClusterDNS(p) || slices.ContainsFunc(servers, func(s netip.AddrPort) bool { return slices.Contains(p.Addrs, s.Addr()) }) {
			for _, a := range p.Addrs {
				isDNSServer[a] = true
			}
		}
	}
	for _, p := range plan.Pods {
		if !isDNSServer[p.Addr] && slices.ContainsFunc(p.Routes, func(r int) bool { return len(plan.Routes[r].Hosts) > 0 }) {
			addrs = append(addrs, p.Addr)
		}
	}
	return addrs
}

// isClusterDNS knows the labels of CoreDNS in kubeadm and the distributions that follow it, in CoreDNS's Helm chart and
// in OpenShift, and that of NodeLocal DNSCache.
func isClusterDNS(p *Pod) bool {
	_, openShift := p.Labels["dns.operator.openshift.io/daemonset-dns"]
	return openShift || slices.Contains([]string{"kube-dns", "coredns", "node-local-dns"}, p.Labels["k8s-app"])
}

// IsInternalFunc returns a test for the addresses that no route matches: those of nodes, pods and Services, and link-local ones.
func (s Snapshot) IsInternalFunc() func(netip.Addr) bool {
	own := reservedRanges(nodesOf(s.Nodes, new(problems)), nil, nil, slices.Concat(s.InternalRanges(), s.ServiceRanges))
	return func(addr netip.Addr) bool {
		_, is := own.containing(addr)
		return is
	}
}
