// Package objects converts API objects to the types of package cluster. All sources share it, so that an object means
// the same in a manifest and in the API server.
package objects

import (
	"maps"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/sallyport/sallyport/api/v1alpha1"
	"github.com/sallyport/sallyport/cluster"
)

// Route converts an EgressRoute, or returns the errors that make it invalid.
func Route(r *v1alpha1.EgressRoute) (cluster.Route, field.ErrorList) {
	if errs := v1alpha1.Validate(r); len(errs) > 0 {
		return cluster.Route{}, errs
	}
	if errs := publicSuffixWildcards(r.Spec.Destinations); len(errs) > 0 {
		return cluster.Route{}, errs
	}
	route := cluster.Route{
		Name: r.Name, Generation: r.Generation, Created: r.CreationTimestamp.Time.UTC(),
		NamespaceSelector: selector(r.Spec.NamespaceSelector),
		RouteOptions: cluster.RouteOptions{
			FailOpen:  r.Spec.FailClosed != nil && !*r.Spec.FailClosed,
			Exclusive: r.Spec.Exclusive,
			Audit:     r.Spec.Audit,
		},
	}
	route.VIPs = vips(r.Spec)
	if l := r.Spec.Limits; l != nil {
		route.Limits = cluster.Limits{Megabits: l.Megabits(), ConnectionsPerPod: int(ptr.Deref(l.ConnectionsPerPod, 0))}
	}
	if r.Spec.PodSelector != nil {
		s := selector(r.Spec.PodSelector)
		route.PodSelector = &s
	}
	for _, d := range r.Spec.Destinations {
		dest := cluster.Destination{Host: d.Host}
		if d.Host == "" {
			dest.CIDR = netip.MustParsePrefix(d.CIDR)
		}
		for _, e := range d.Except {
			dest.Except = append(dest.Except, netip.MustParsePrefix(string(e)))
		}
		for _, p := range d.Ports {
			dest.Ports = append(dest.Ports, port(p))
		}
		route.Destinations = append(route.Destinations, dest)
	}
	for _, c := range r.Spec.Callbacks {
		callback := cluster.Callback{}
		for _, from := range c.From {
			callback.From = append(callback.From, netip.MustParsePrefix(string(from)))
		}
		for _, p := range c.Ports {
			callback.Ports = append(callback.Ports, port(p))
		}
		route.Callbacks = append(route.Callbacks, callback)
	}
	if errs := tooManyRanges(route.Destinations); len(errs) > 0 {
		return cluster.Route{}, errs
	}
	return route, nil
}

// vips returns the VIPs of a valid spec, IPv4 first, and otherwise in the spec's order.
func vips(s v1alpha1.EgressRouteSpec) []netip.Addr {
	if len(s.VIPs) == 0 {
		return []netip.Addr{netip.MustParseAddr(s.VIP)}
	}
	all := make([]netip.Addr, len(s.VIPs))
	for i, v := range s.VIPs {
		all[i] = netip.MustParseAddr(string(v))
	}
	slices.SortStableFunc(all, func(a, b netip.Addr) int { return a.BitLen() - b.BitLen() })
	return all
}

func selector(s *metav1.LabelSelector) cluster.Selector {
	out := cluster.Selector{MatchLabels: s.MatchLabels}
	for _, e := range s.MatchExpressions {
		out.Expressions = append(out.Expressions, cluster.Requirement{
			Key: e.Key, Operator: cluster.Operator(e.Operator), Values: e.Values,
		})
	}
	return out
}

func port(p v1alpha1.Port) cluster.Port {
	// Without a port number, the range is the whole protocol. It includes port 0, or a packet to that port would bypass the
	// VIP.
	out := cluster.Port{Protocol: cluster.TCP, First: 0, Last: 65535}
	switch p.Protocol {
	case "UDP":
		out.Protocol = cluster.UDP
	case "SCTP":
		out.Protocol = cluster.SCTP
	}
	if p.Port != nil {
		out.First, out.Last = uint16(*p.Port), uint16(*p.Port)
		if p.EndPort != nil {
			out.Last = uint16(*p.EndPort)
		}
	}
	return out
}

var podIPPath, podIPsPath = field.NewPath("status", "podIP"), field.NewPath("status", "podIPs")

// Pod converts an API Pod.
func Pod(p *corev1.Pod) (cluster.Pod, field.ErrorList) {
	pod := cluster.Pod{
		Namespace: p.Namespace, Name: p.Name, UID: string(p.UID), Labels: p.Labels,
		Node: p.Spec.NodeName, HostNetwork: p.Spec.HostNetwork,
		Ended:       p.Status.Phase == corev1.PodSucceeded || p.Status.Phase == corev1.PodFailed,
		Terminating: p.DeletionTimestamp != nil,
		Created:     p.CreationTimestamp.Time,
	}
	pod.Annotation, pod.Annotated = p.Annotations[v1alpha1.RoutesAnnotation]
	pod.MisspeltKey = cluster.MisspeltKey(p.Annotations)
	errs := clearOversized(&pod.Labels, &pod.Annotation)
	for i, ip := range p.Status.PodIPs {
		errs = addPodIP(&pod, errs, podIPsPath.Index(i).Child("ip"), ip.IP)
	}
	// A hand-written Pod may have a CIDR in place of an address, to stand for a network of containers. Its author may put one
	// CIDR in podIP, and list only the other address family in podIPs.
	unlistedSubnet := strings.Contains(p.Status.PodIP, "/") && !slices.Contains(p.Status.PodIPs, corev1.PodIP{IP: p.Status.PodIP})
	if len(p.Status.PodIPs) == 0 && p.Status.PodIP != "" || unlistedSubnet {
		errs = addPodIP(&pod, errs, podIPPath, p.Status.PodIP)
	}
	return pod, errs
}

// Namespace converts an API Namespace.
func Namespace(n *corev1.Namespace) (cluster.Namespace, field.ErrorList) {
	ns := cluster.Namespace{Name: n.Name, Labels: n.Labels}
	if n.Labels[corev1.LabelMetadataName] != n.Name {
		// The API server sets this label on every namespace; a manifest need not.
		ns.Labels = maps.Clone(n.Labels)
		if ns.Labels == nil {
			ns.Labels = map[string]string{}
		}
		ns.Labels[corev1.LabelMetadataName] = n.Name
	}
	ns.Annotation, ns.Annotated = n.Annotations[v1alpha1.RoutesAnnotation]
	ns.MisspeltKey = cluster.MisspeltKey(n.Annotations)
	errs := clearOversized(&ns.Labels, &ns.Annotation)
	return ns, errs
}

// Node converts an API Node. Its internal addresses come before its external ones.
func Node(n *corev1.Node) (cluster.Node, field.ErrorList) {
	node := cluster.Node{Name: n.Name, Zone: n.Labels[corev1.LabelTopologyZone], OVNShared: hasSharedGateway(n)}
	var errs field.ErrorList
	path := field.NewPath("status", "addresses")
	for _, kind := range []corev1.NodeAddressType{corev1.NodeInternalIP, corev1.NodeExternalIP} {
		for i, a := range n.Status.Addresses {
			if a.Type == kind {
				node.Addrs, errs = appendAddr(node.Addrs, errs, path.Index(i).Child("address"), a.Address)
			}
		}
	}
	if len(node.Addrs) == 0 && len(errs) == 0 {
		errs = append(errs, field.Required(path, "write the node's address as {type: InternalIP, address: 192.0.2.1}"))
	}
	cidrs, at := n.Spec.PodCIDRs, field.NewPath("spec", "podCIDRs")
	if len(cidrs) == 0 && n.Spec.PodCIDR != "" {
		cidrs = []string{n.Spec.PodCIDR}
	}
	for i, c := range cidrs {
		p, err := netip.ParsePrefix(c)
		if err != nil {
			errs = append(errs, field.Invalid(at.Index(i), c, "not a CIDR: write one such as 10.244.1.0/24"))
			continue
		}
		node.PodCIDRs = append(node.PodCIDRs, p.Masked())
	}
	return node, errs
}

func appendAddr(addrs []netip.Addr, errs field.ErrorList, path *field.Path, s string) ([]netip.Addr, field.ErrorList) {
	a, err := netip.ParseAddr(s)
	if err != nil || a.Zone() != "" {
		return addrs, append(errs, field.Invalid(path, s, "not an IP address: write one such as 10.244.1.10"))
	}
	a = a.Unmap()
	for _, other := range addrs {
		if other == a {
			return addrs, errs
		}
	}
	return append(addrs, a), errs
}

// Detail returns the text of an error without the field's name, which a Problem carries separately. An empty field path
// can appear as "[]".
func Detail(err *field.Error) string {
	if err.Field == "" || err.Field == "[]" || err.Type == field.ErrorTypeTypeInvalid {
		return err.Detail
	}
	return err.ErrorBody()
}
