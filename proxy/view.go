package proxy

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
)

// alwaysRefused are CIDRs that lead to the proxy's own machine or to a cloud's metadata service. The proxy dials on behalf of
// its clients, so it must refuse these even if the EgressRoute covers them.
var alwaysRefused = []netip.Prefix{
	netip.MustParsePrefix("0.0.0.0/8"),           // this host (RFC 1122, 3.2.1.3)
	netip.MustParsePrefix("::/96"),               // this host, and the deprecated IPv4-compatible addresses
	netip.MustParsePrefix("64:ff9b::7f00:0/104"), // loopback, through NAT64 (RFC 6052)
	netip.MustParsePrefix("64:ff9b::a9fe:0/112"), // link-local, through NAT64
	netip.MustParsePrefix("100.100.100.200/32"),  // metadata of Alibaba Cloud
	netip.MustParsePrefix("168.63.129.16/32"),    // Azure
	netip.MustParsePrefix("192.0.0.192/32"),      // Oracle Cloud
	netip.MustParsePrefix("fd00:ec2::/32"),       // AWS
	netip.MustParsePrefix("fd20:ce::254/128"),    // Google Cloud
	netip.MustParsePrefix("255.255.255.255/32"),  // limited broadcast
}

// Read returns what the named EgressRoute allows the proxy's clients to reach, according to the cached cluster state. The error
// says why it allows nothing. namespace is that of the proxy's pod, or "" if the proxy does not run in a pod.
func Read(view cluster.Snapshot, route, namespace string) (*Allowed, error) {
	i := slices.IndexFunc(view.Routes, func(r cluster.Route) bool { return r.Name == route })
	if i < 0 {
		return nil, fmt.Errorf("there is no EgressRoute %s: create it, or correct --route", route)
	}
	if namespace != "" && !admits(view.Routes[i].NamespaceSelector, view.Namespaces, namespace) {
		return nil, fmt.Errorf("EgressRoute %s does not allow namespace %s, where its proxy runs: label the namespace to match the route's namespaceSelector", route, namespace)
	}
	// To find the CIDRs that no route may match (nodes, pods, VIPs), build a plan with an extra route to all addresses, and
	// read what the plan excludes.
	// The space in the name keeps it from colliding with a real route.
	everything := cluster.Route{Name: "everything ", VIPs: view.Routes[i].VIPs, Destinations: []cluster.Destination{
		{CIDR: netip.PrefixFrom(netip.IPv4Unspecified(), 0)}, {CIDR: netip.PrefixFrom(netip.IPv6Unspecified(), 0)},
	}}
	plan, _ := cluster.Build(cluster.Snapshot{
		Routes: append(slices.Clone(view.Routes), everything), Nodes: view.Nodes, Internal: slices.Concat(view.Internal, alwaysRefused),
	}, nil)
	allowed := &Allowed{Route: route, Forbidden: plan.Excluded, KnownAddrs: knownAddrs(view)}
	allowed.DeniedPods, allowed.DeniedPodStarting = deniedPods(view, view.Routes[i].NamespaceSelector)
	allowed.PermittedPods = permittedPods(view, allowed.DeniedPods)
	// These are the namespaces of denied pods whose Namespace object is missing. Their labels may yet permit the pods.
	allowed.UnknownNamespaces = map[string]bool{}
	for _, name := range allowed.DeniedPods {
		allowed.UnknownNamespaces[name] = true
	}
	for _, n := range view.Namespaces {
		delete(allowed.UnknownNamespaces, n.Name)
	}
	for _, d := range view.Routes[i].Destinations {
		if d.Host != "" {
			allowed.Hosts = append(allowed.Hosts, Host{Name: d.Host, Ports: d.Ports})
		}
	}
	for _, r := range plan.Routes {
		if r.Name == route {
			// The plan adds implied destinations, which follow from those of the other address family. Clients may reach only
			// the listed ones.
			allowed.Ranges = slices.DeleteFunc(r.Destinations, cluster.Destination.Implied)
		}
	}
	return allowed, nil
}

// deniedPods returns the addresses of the pods whose namespace the selector does not match, each with that namespace. Ended and
// hostNetwork pods are ignored. If a terminating pod and another pod list the same address, the other pod counts. starting
// reports whether a denied pod is scheduled and has no address yet.
func deniedPods(view cluster.Snapshot, selector cluster.Selector) (denied map[netip.Addr]string, starting bool) {
	permitted := map[string]bool{}
	for _, n := range view.Namespaces {
		permitted[n.Name] = selector.Matches(n.Labels)
	}
	denied = map[netip.Addr]string{}
	for _, terminating := range []bool{true, false} { // terminating pods first, so that the others overwrite them
		for i := range view.Pods {
			p := &view.Pods[i]
			if p.HostNetwork || p.Ended || p.Terminating != terminating {
				continue
			}
			isPermitted := selector.Empty() || permitted[p.Namespace]
			starting = starting || !isPermitted && p.Node != "" && len(p.Addrs) == 0
			for _, addr := range p.Addrs {
				if denied[addr] = p.Namespace; isPermitted {
					delete(denied, addr)
				}
			}
		}
	}
	return denied, starting
}

// permittedPods returns a map that is true for the addresses that running pods have for themselves, and that are not denied.
func permittedPods(view cluster.Snapshot, denied map[netip.Addr]string) map[netip.Addr]bool {
	permitted := map[netip.Addr]bool{}
	for i := range view.Pods {
		p := &view.Pods[i]
		if p.HostNetwork || p.Ended {
			continue
		}
		for _, addr := range p.Addrs {
			_, isDenied := denied[addr]
			permitted[addr] = !isDenied
		}
	}
	return permitted
}

// knownAddrs returns a map that is true for the addresses of all nodes, and of all pods that have not ended.
func knownAddrs(view cluster.Snapshot) map[netip.Addr]bool {
	known := map[netip.Addr]bool{}
	for i := range view.Nodes {
		for _, addr := range view.Nodes[i].Addrs {
			known[addr] = true
		}
	}
	for i := range view.Pods {
		for _, addr := range view.Pods[i].Addrs {
			known[addr] = known[addr] || !view.Pods[i].Ended
		}
	}
	return known
}

// ErrPodsUnknown means that the proxy cannot tell pod addresses from external ones, and so refuses all clients.
var ErrPodsUnknown = errors.New("clients could reach into the cluster: give all pod CIDRs with --internal-cidr (cluster.podCIDRs in the chart)")

// CheckPodCIDRs checks that the proxy knows the cluster's pod CIDRs. It returns an error unless Forbidden covers the addresses
// of the proxy's own pod. If those are not covered, other pods' addresses are not either, and clients could reach those pods.
// That happens because many CNIs do not allocate from the Nodes' podCIDRs.
func (a *Allowed) CheckPodCIDRs(pod []netip.Addr) error {
	for _, addr := range pod {
		if !a.isForbidden(addr.Unmap()) {
			return fmt.Errorf("the proxy's pod has %s, which is in no Node's podCIDRs, and %w", addr, ErrPodsUnknown)
		}
	}
	return nil
}

// admits reports whether a route's namespaceSelector is empty or matches the named namespace.
func admits(selector cluster.Selector, namespaces []cluster.Namespace, name string) bool {
	return selector.Empty() || slices.ContainsFunc(namespaces, func(n cluster.Namespace) bool {
		return n.Name == name && selector.Matches(n.Labels)
	})
}
