package savedview

import (
	"net/netip"

	"github.com/sallyport/sallyport/cluster"
)

// The restore methods convert the types of the file format (saved.go) to those of package cluster.

func (s saved) restore() cluster.Snapshot {
	return cluster.Snapshot{
		Internal:   s.Internal,
		Routes:     each(s.Routes, route.restore),
		Pods:       each(s.Pods, pod.restore),
		Namespaces: each(s.Namespaces, namespace.restore),
		Nodes:      each(s.Nodes, node.restore),
		Services:   each(s.Services, service.restore),
		Problems:   each(s.Problems, problem.restore),
	}
}

func (r route) restore() cluster.Route {
	out := cluster.Route{
		Name:              r.Name,
		Generation:        r.Generation,
		Created:           r.Created,
		VIPs:              r.VIPs,
		RouteOptions:      cluster.RouteOptions(r.routeOptions),
		NamespaceSelector: r.NamespaceSelector.restore(),
		Destinations:      each(r.Destinations, destination.restore),
		Callbacks:         each(r.Callbacks, callback.restore),
	}
	if r.PodSelector != nil {
		out.PodSelector = new(r.PodSelector.restore())
	}
	// Files of earlier releases can have a route's VIPs in these two fields.
	for _, vip := range []netip.Addr{r.VIP, r.Second} {
		if vip.IsValid() {
			out.VIPs = append(out.VIPs, vip)
		}
	}
	return out
}

func (s selector) restore() cluster.Selector {
	return cluster.Selector{MatchLabels: s.MatchLabels, Expressions: each(s.Expressions, requirement.restore)}
}

func (r requirement) restore() cluster.Requirement {
	return cluster.Requirement{Key: r.Key, Values: r.Values, Operator: cluster.Operator(r.Operator)}
}

func (d destination) restore() cluster.Destination {
	return cluster.Destination{CIDR: d.CIDR, Except: d.Except, Host: d.Host, Ports: each(d.Ports, port.restore)}
}

func (p port) restore() cluster.Port {
	return cluster.Port{First: p.First, Last: p.Last, Protocol: cluster.Protocol(p.Protocol)}
}

func (c callback) restore() cluster.Callback {
	return cluster.Callback{From: c.From, Ports: each(c.Ports, port.restore)}
}

func (p pod) restore() cluster.Pod {
	return cluster.Pod{
		Namespace:   p.Namespace,
		Name:        p.Name,
		UID:         p.UID,
		Labels:      p.Labels,
		Annotation:  p.Annotation,
		Annotated:   p.Annotated,
		Node:        p.Node,
		Addrs:       p.Addrs,
		HostNetwork: p.HostNetwork,
		Ended:       p.Ended,
		Terminating: p.Terminating,
		Subnets:     p.Subnets,
	}
}

func (n namespace) restore() cluster.Namespace {
	return cluster.Namespace{Name: n.Name, Labels: n.Labels, Annotation: n.Annotation, Annotated: n.Annotated}
}

func (n node) restore() cluster.Node {
	return cluster.Node{Name: n.Name, Addrs: n.Addrs, PodCIDRs: n.PodCIDRs, Zone: n.Zone}
}

func (s service) restore() cluster.Service {
	return cluster.Service{
		Namespace:  s.Namespace,
		Name:       s.Name,
		UID:        s.UID,
		Created:    s.Created,
		Annotation: s.Annotation,
		Sources:    s.Sources,
		NodePorts:  s.NodePorts,
		Affinity:   s.Affinity,
		Ports:      each(s.Ports, servicePort.restore),
	}
}

func (p servicePort) restore() cluster.ServicePort {
	return cluster.ServicePort{Port: p.Port, Pods: p.Pods, Protocol: cluster.Protocol(p.Protocol)}
}

func (p problem) restore() cluster.Problem {
	return cluster.Problem{
		File:    p.File,
		Line:    p.Line,
		Field:   p.Field,
		Message: p.Message,
		Object:  cluster.ObjectOf(p.Object),
		Fix:     p.Fix,
		Code:    cluster.Code(p.Code),
		Reason:  cluster.Reason(p.Reason),
		Effect:  cluster.Effect(p.Effect),
	}
}
