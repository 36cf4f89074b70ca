package savedview

import "github.com/sallyport/sallyport/cluster"

// These functions convert the types of package cluster to those of the file format (saved.go). That format is frozen, so
// newer fields, such as Route.Limits, are not copied here. They are saved by appendix.go.

// each converts the items of a list. A nil list stays nil.
func each[From, To any](all []From, convert func(From) To) []To {
	if all == nil {
		return nil
	}
	out := make([]To, len(all))
	for i := range all {
		out[i] = convert(all[i])
	}
	return out
}

func toSaved(s cluster.Snapshot) saved {
	return saved{
		Internal:   s.Internal,
		Routes:     each(s.Routes, toRoute),
		Pods:       each(s.Pods, toPod),
		Namespaces: each(s.Namespaces, toNamespace),
		Nodes:      each(s.Nodes, toNode),
		Services:   each(s.Services, toService),
		Problems:   each(s.Problems, toProblem),
	}
}

func toRoute(r cluster.Route) route {
	out := route{
		Name:              r.Name,
		Generation:        r.Generation,
		Created:           r.Created,
		VIPs:              r.VIPs,
		routeOptions:      routeOptions(r.RouteOptions),
		NamespaceSelector: toSelector(r.NamespaceSelector),
		Destinations:      each(r.Destinations, toDestination),
		Callbacks:         each(r.Callbacks, toCallback),
	}
	if r.PodSelector != nil {
		out.PodSelector = new(toSelector(*r.PodSelector))
	}
	return out
}

func toSelector(s cluster.Selector) selector {
	return selector{MatchLabels: s.MatchLabels, Expressions: each(s.Expressions, toRequirement)}
}

func toRequirement(r cluster.Requirement) requirement {
	return requirement{Key: r.Key, Values: r.Values, Operator: string(r.Operator)}
}

func toDestination(d cluster.Destination) destination {
	return destination{CIDR: d.CIDR, Except: d.Except, Host: d.Host, Ports: each(d.Ports, toPort)}
}

func toPort(p cluster.Port) port {
	return port{First: p.First, Last: p.Last, Protocol: uint8(p.Protocol)}
}

func toCallback(c cluster.Callback) callback {
	return callback{From: c.From, Ports: each(c.Ports, toPort)}
}

func toPod(p cluster.Pod) pod {
	return pod{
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

func toNamespace(n cluster.Namespace) namespace {
	return namespace{Name: n.Name, Labels: n.Labels, Annotation: n.Annotation, Annotated: n.Annotated}
}

func toNode(n cluster.Node) node {
	return node{Name: n.Name, Addrs: n.Addrs, PodCIDRs: n.PodCIDRs, Zone: n.Zone}
}

func toService(s cluster.Service) service {
	return service{
		Namespace:  s.Namespace,
		Name:       s.Name,
		UID:        s.UID,
		Created:    s.Created,
		Annotation: s.Annotation,
		Sources:    s.Sources,
		NodePorts:  s.NodePorts,
		Affinity:   s.Affinity,
		Ports:      each(s.Ports, toServicePort),
	}
}

func toServicePort(p cluster.ServicePort) servicePort {
	return servicePort{Port: p.Port, Pods: p.Pods, Protocol: uint8(p.Protocol)}
}

func toProblem(p cluster.Problem) problem {
	return problem{
		File:    p.File,
		Line:    p.Line,
		Field:   p.Field,
		Message: p.Message,
		Object:  p.Object.String(),
		Fix:     p.Fix,
		Code:    string(p.Code),
		Reason:  string(p.Reason),
		Effect:  string(p.Effect),
	}
}
