package objects

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/internal/inet"
)

// This file converts the EndpointSlices of the Services that answer inbound connections to a VIP (callbacks), and joins them with
// those Services.

// Limits of one Service's endpoints. Endpoints beyond them get no connections and are reported. The Service keeps working, so
// scaling it up never causes an outage.
const (
	MostSlices = 256
	// MostEndpoints limits ports times pods, in each address family. Each is a set element in the kernel.
	MostEndpoints = 4096
	// MostAffinityEndpoints replaces MostEndpoints for a Service with session affinity, where each is an nftables chain.
	MostAffinityEndpoints = 512
)

// Endpoints are the usable pods in one EndpointSlice of a Service.
type Endpoints struct {
	Namespace, Name, Service string
	Ports                    []EndpointPort
	Addrs                    []netip.Addr // the ready pods, sorted
	Draining                 []netip.Addr // the pods that are terminating and still serving, sorted
	// Ignored has an error for each invalid port or address, which is left out. An API server would have rejected it.
	Ignored field.ErrorList
}

// EndpointPort is where the pods listen for a port of the Service.
type EndpointPort struct {
	portName
	Port  uint16
	index int // in the EndpointSlice
}

// portName ties a port of an EndpointSlice to a port of its Service.
type portName struct {
	name     string
	protocol cluster.Protocol
}

// EndpointSlice converts an API EndpointSlice. It reads missing conditions as kube-proxy does.
func EndpointSlice(s *discoveryv1.EndpointSlice) Endpoints {
	out := Endpoints{Namespace: s.Namespace, Name: s.Name, Service: s.Labels[discoveryv1.LabelServiceName]}
	for i, p := range s.Ports {
		protocol, err := checkPort(field.NewPath("ports").Index(i), ptr.Deref(p.Protocol, corev1.ProtocolTCP), ptr.Deref(p.Port, 0))
		if err != nil {
			out.Ignored = append(out.Ignored, err)
			continue
		}
		out.Ports = append(out.Ports, EndpointPort{portName{ptr.Deref(p.Name, ""), protocol}, uint16(*p.Port), i})
	}
	for i, e := range s.Endpoints {
		for j, text := range e.Addresses {
			a, err := netip.ParseAddr(text)
			switch c := e.Conditions; {
			case s.AddressType == discoveryv1.AddressTypeFQDN && err != nil: // a hostname is not a pod
			case err != nil:
				out.Ignored = append(out.Ignored, field.Invalid(field.NewPath("endpoints").Index(i).Child("addresses").Index(j), text,
					"not an IP address, so it is ignored: write one such as 10.244.1.10"))
			case ptr.Deref(c.Ready, true):
				out.Addrs = append(out.Addrs, a.Unmap())
			case ptr.Deref(c.Serving, true) && ptr.Deref(c.Terminating, false):
				out.Draining = append(out.Draining, a.Unmap())
			}
		}
	}
	out.Addrs, out.Draining = cluster.SortedAddrs(out.Addrs), cluster.SortedAddrs(out.Draining)
	return out
}

// APIServer is the name of the API server's own Service, which every cluster has in the namespace default.
const APIServer = "kubernetes"

// APIServers returns the endpoints of the API server's own Service, sorted.
func APIServers(endpoints []Endpoints) []netip.AddrPort {
	var servers []netip.AddrPort
	for _, e := range endpoints {
		if e.Namespace != metav1.NamespaceDefault || e.Service != APIServer {
			continue
		}
		for _, port := range e.Ports {
			for _, addr := range e.Addrs {
				servers = append(servers, netip.AddrPortFrom(addr, port.Port))
			}
		}
	}
	slices.SortFunc(servers, netip.AddrPort.Compare)
	return servers
}

// slicesOf returns each Service's EndpointSlices, sorted by name. endpoints may be those of the whole cluster.
func slicesOf(callbackService []CallbackService, endpoints []Endpoints) [][]Endpoints {
	type name struct{ namespace, name string }
	index, of := make(map[name]int, len(callbackService)), make([][]Endpoints, len(callbackService))
	for i, c := range callbackService {
		index[name{c.Namespace, c.Name}] = i
	}
	for _, e := range endpoints {
		if i, is := index[name{e.Namespace, e.Service}]; is {
			of[i] = append(of[i], e)
		}
	}
	for _, some := range of {
		slices.SortFunc(some, func(a, b Endpoints) int { return strings.Compare(a.Name, b.Name) })
	}
	return of
}

// Services returns the Services with each port's pods filled in from the endpoints, and a Problem for each part of a
// Service that is ignored.
func Services(callbackService []CallbackService, endpoints []Endpoints) (services []cluster.Service, problems []cluster.Problem) {
	for i, ownSlices := range slicesOf(callbackService, endpoints) {
		c := callbackService[i]
		report := func(field string, kind *cluster.ProblemKind, message string) {
			problems = append(problems, kind.OnField(cluster.KindService.Named(c.Namespace+"/"+c.Name), field, message))
		}
		truncated := func(field, format string, args ...any) {
			report(field, cluster.ServiceTooLarge, fmt.Sprintf(format, args...))
		}
		for _, err := range c.Ignored {
			report(err.Field, cluster.ObjectInvalid, Detail(err))
		}
		if len(ownSlices) > MostSlices {
			truncated("spec", "has %d EndpointSlices, and only the first %d by name are used: put more endpoints into each", len(ownSlices), MostSlices)
			ownSlices = ownSlices[:MostSlices]
		}
		limit := MostEndpoints
		if c.Affinity != 0 {
			limit = MostAffinityEndpoints
		}
		maxPods := max(1, limit/max(1, len(c.Ports)))
		s, cut := c.withPods(ownSlices, maxPods)
		if cut {
			truncated("spec.ports", "ports times pods exceed %d, so each port uses only the %d lowest pod addresses: use fewer ports or pods, or several Services", limit, maxPods)
		}
		services = append(services, s)
	}
	return services, problems
}

// withPods returns the Service with the pods of its EndpointSlices. Each port gets up to maxPods pods in each address family,
// and cut reports whether there were more. If a port has no ready pod in a family, it gets the terminating pods that still serve,
// as with kube-proxy.
func (c CallbackService) withPods(ownSlices []Endpoints, maxPods int) (s cluster.Service, cut bool) {
	s = c.Service
	s.Ports = slices.Clone(s.Ports)
	targets := make([]map[portName]uint16, len(ownSlices)) // for each slice, the pods' port number by Service port
	for i, e := range ownSlices {
		targets[i] = make(map[portName]uint16, len(e.Ports))
		for _, p := range e.Ports {
			targets[i][p.portName] = p.Port
		}
	}
	for i := range s.Ports {
		p := &s.Ports[i] // its name is c.names[i]
		for _, family := range inet.Families {
			var ready, draining []netip.AddrPort
			for j, e := range ownSlices {
				if port, has := targets[j][portName{c.names[i], p.Protocol}]; has {
					// Take one pod more than maxPods, to see whether the list is cut.
					ready, draining = appendFamily(ready, e.Addrs, family, port, maxPods+1), appendFamily(draining, e.Draining, family, port, maxPods+1)
				}
			}
			if len(ready) == 0 {
				ready = draining
			}
			slices.SortFunc(ready, netip.AddrPort.Compare)
			ready = slices.Compact(ready)
			p.Pods, cut = append(p.Pods, ready[:min(maxPods, len(ready))]...), cut || len(ready) > maxPods
		}
	}
	return s, cut
}

// appendFamily appends up to maxPods addresses of one family from a sorted list, each with the port.
func appendFamily(to []netip.AddrPort, sorted []netip.Addr, family inet.Family, port uint16, maxPods int) []netip.AddrPort {
	split, _ := slices.BinarySearchFunc(sorted, netip.IPv6Unspecified(), netip.Addr.Compare)
	addrs := sorted[:split]
	if family == inet.IPv6 {
		addrs = sorted[split:]
	}
	for _, a := range addrs[:min(maxPods, len(addrs))] {
		to = append(to, netip.AddrPortFrom(a, port))
	}
	return to
}

// SliceProblems returns the mistakes in the Services' EndpointSlices. Call it only for slices that people write by hand. Those
// of a controller are valid, but lag behind a changed Service for a moment, which would be reported as a mistake.
func SliceProblems(callbackService []CallbackService, endpoints []Endpoints) (problems []cluster.Problem) {
	report := func(e Endpoints, field, message string) {
		problems = append(problems, cluster.EndpointSliceIgnored.OnField(cluster.Object{Kind: "EndpointSlice",
			Name: e.Namespace + "/" + e.Name}, field,
			message))
	}
	for _, e := range endpoints {
		if e.Service == "" && len(callbackService) > 0 {
			report(e, "metadata.labels", "the EndpointSlice belongs to no Service: add the label "+discoveryv1.LabelServiceName+" with the Service's name")
		}
	}
	for i, ownSlices := range slicesOf(callbackService, endpoints) {
		c, has := callbackService[i], map[portName]bool{}
		for j, p := range c.Ports {
			has[portName{c.names[j], p.Protocol}] = true
		}
		for _, e := range ownSlices {
			errs := slices.Clone(e.Ignored)
			if len(e.Ports) == 0 && len(errs) == 0 && len(e.Addrs) > 0 {
				errs = append(errs, field.Required(field.NewPath("ports"), "the endpoints get no connections: list the Service's ports by name, each with the port that the pods listen on"))
			}
			for _, p := range e.Ports {
				if !has[p.portName] && len(c.Ports) > 0 && len(errs) < mostSliceProblems {
					errs = append(errs, field.Invalid(field.NewPath("ports").Index(p.index).Child("name"), p.name, fmt.Sprintf(
						"Service %s has no %s port of this name, so the entry is ignored: use the name and protocol of one of its ports, such as %q and %s",
						c.Name, strings.ToUpper(p.protocol.String()), c.names[0], strings.ToUpper(c.Ports[0].Protocol.String()))))
				}
			}
			for _, err := range errs[:min(len(errs), mostSliceProblems)] {
				report(e, err.Field, Detail(err))
			}
		}
	}
	return problems
}

// mostSliceProblems is how many mistakes of one EndpointSlice are reported.
const mostSliceProblems = 10
