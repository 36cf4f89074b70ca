package proxy

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
)

// alwaysRefused are ranges that lead to the proxy's own host or to a cloud's metadata service. Only a proxy needs them;
// routes for pods' packets do not.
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
	netip.MustParsePrefix("255.255.255.255/32"),  // everybody on the segment
}

// Read returns what the route allows in a view, or an error that says why it allows nothing. namespace is that of the
// proxy's pod, or "" if the proxy runs in none.
func Read(view cluster.Snapshot, route, namespace string) (*Allowed, error) {
	i := slices.IndexFunc(view.Routes, func(r cluster.Route) bool { return r.Name == route })
	if i < 0 {
		return nil, fmt.Errorf("there is no EgressRoute %s: create it, or correct --route", route)
	}
	if namespace != "" && !admits(view.Routes[i].NamespaceSelector, view.Namespaces, namespace) {
		return nil, fmt.Errorf("EgressRoute %s does not allow namespace %s, where its proxy runs: label the namespace to match the route's namespaceSelector", route, namespace)
	}
	// To find the ranges that no route may take, plan a route for all addresses and see what the plan excludes from it.
	everything := cluster.Route{Name: "everything ", VIPs: view.Routes[i].VIPs, Destinations: []cluster.Destination{
		{CIDR: netip.PrefixFrom(netip.IPv4Unspecified(), 0)}, {CIDR: netip.PrefixFrom(netip.IPv6Unspecified(), 0)},
	}}
	plan, _ := cluster.Build(cluster.Snapshot{
		Routes: append(slices.Clone(view.Routes), everything), Nodes: view.Nodes, Internal: slices.Concat(view.Internal, alwaysRefused),
	}, nil)
	allowed := &Allowed{Route: route, Never: plan.Excluded, Known: knownAddrs(view)}
	allowed.Excluded, allowed.Starting = excludedPods(view, view.Routes[i].NamespaceSelector)
	allowed.Unseen = map[string]bool{}
	for _, name := range allowed.Excluded {
		allowed.Unseen[name] = true
	}
	for _, n := range view.Namespaces {
		delete(allowed.Unseen, n.Name)
	}
	for _, d := range view.Routes[i].Destinations {
		if d.Host != "" {
			allowed.Hosts = append(allowed.Hosts, Host{Name: d.Host, Ports: d.Ports})
		}
	}
	for _, r := range plan.Routes {
		if r.Name == route {
			allowed.Ranges = slices.DeleteFunc(r.Destinations, cluster.Destination.Implied)
		}
	}
	return allowed, nil
}

// excludedPods lets a live pod decide over an address that an ended or terminating pod has too. It also reports
// whether an excluded pod is on a node and has no address yet.
func excludedPods(view cluster.Snapshot, selector cluster.Selector) (excluded map[netip.Addr]string, starting bool) {
	permitted := map[string]bool{}
	for _, n := range view.Namespaces {
		permitted[n.Name] = selector.Matches(n.Labels)
	}
	excluded = map[netip.Addr]string{}
	for _, terminating := range []bool{true, false} {
		for i := range view.Pods {
			p := &view.Pods[i]
			if p.HostNetwork || p.Ended || p.Terminating != terminating {
				continue
			}
			may := selector.Empty() || permitted[p.Namespace]
			starting = starting || !may && p.Node != "" && len(p.Addrs) == 0
			for _, addr := range p.Addrs {
				if excluded[addr] = p.Namespace; may {
					delete(excluded, addr)
				}
			}
		}
	}
	return excluded, starting
}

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

// ErrPodsUnknown means that the proxy cannot tell the cluster's pods from partners, and so connects nobody.
var ErrPodsUnknown = errors.New("clients could reach into the cluster: give all pod CIDRs with --internal-cidr (cluster.podCIDRs in the chart)")

// Guards returns an error unless Never covers the addresses of the proxy's own pod. If it does not, other pods are
// reachable too: many CNIs do not take addresses from the Nodes' podCIDRs.
func (a *Allowed) Guards(pod []netip.Addr) error {
	for _, addr := range pod {
		if !a.never(addr.Unmap()) {
			return fmt.Errorf("the proxy's pod has %s, which is in no Node's podCIDRs, and %w", addr, ErrPodsUnknown)
		}
	}
	return nil
}

func admits(selector cluster.Selector, namespaces []cluster.Namespace, name string) bool {
	return selector.Empty() || slices.ContainsFunc(namespaces, func(n cluster.Namespace) bool {
		return n.Name == name && selector.Matches(n.Labels)
	})
}
