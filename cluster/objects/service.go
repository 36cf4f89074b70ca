package objects

import (
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/sallyport/sallyport/api/v1alpha1"
	"github.com/sallyport/sallyport/cluster"
)

// Called is a Service of our load balancer class. Its pods are listed separately, in Endpoints.
type Called struct {
	cluster.Service
	names []string // the names of its ports, by which Endpoints refer to them
}

// Service converts an API Service. It returns false if the Service is not of our class or is being deleted.
func Service(s *corev1.Service) (Called, bool, field.ErrorList) {
	class := s.Spec.LoadBalancerClass
	if s.Spec.Type != corev1.ServiceTypeLoadBalancer || class == nil || *class != v1alpha1.LoadBalancerClass || s.DeletionTimestamp != nil {
		return Called{}, false, nil
	}
	out := Called{Service: cluster.Service{
		Namespace: s.Namespace, Name: s.Name, UID: string(s.UID), Created: s.CreationTimestamp.Time.UTC(), Annotation: s.Annotations[v1alpha1.RoutesAnnotation],
	}}
	if s.CreationTimestamp.IsZero() {
		out.Created = s.CreationTimestamp.Time
	}
	labels := map[string]string(nil) // no selector looks at a Service's labels
	errs := tooLarge(&labels, &out.Annotation)
	for i, text := range s.Spec.LoadBalancerSourceRanges {
		p, err := netip.ParsePrefix(text)
		if err != nil {
			errs = append(errs, field.Invalid(field.NewPath("spec", "loadBalancerSourceRanges").Index(i), text, "not an address range: write one such as 198.51.100.0/24"))
			continue
		}
		out.Sources = append(out.Sources, p.Masked())
	}
	for _, p := range s.Spec.Ports {
		protocol, known := protocols[p.Protocol]
		if !known || p.Port < 1 || p.Port > 65535 {
			continue // the API server has refused it
		}
		out.Ports = append(out.Ports, cluster.ServicePort{Protocol: protocol, Port: uint16(p.Port)})
		out.names = append(out.names, p.Name)
		out.NodePorts = out.NodePorts || p.NodePort != 0
	}
	return out, true, errs
}

var protocols = map[corev1.Protocol]cluster.Protocol{
	"": cluster.TCP, corev1.ProtocolTCP: cluster.TCP, corev1.ProtocolUDP: cluster.UDP, corev1.ProtocolSCTP: cluster.SCTP,
}

// Endpoints are the ready pods in one EndpointSlice of a Service.
type Endpoints struct {
	Namespace, Service string
	Ports              []EndpointPort
	Addrs              []netip.Addr
}

// EndpointPort is where the pods listen for a port of the Service.
type EndpointPort struct {
	Name     string
	Protocol cluster.Protocol
	Port     uint16
}

// EndpointSlice converts an API EndpointSlice.
func EndpointSlice(s *discoveryv1.EndpointSlice) Endpoints {
	out := Endpoints{Namespace: s.Namespace, Service: s.Labels[discoveryv1.LabelServiceName]}
	for _, p := range s.Ports {
		if p.Port == nil || *p.Port < 1 || *p.Port > 65535 {
			continue
		}
		port := EndpointPort{Protocol: cluster.TCP, Port: uint16(*p.Port)}
		if p.Name != nil {
			port.Name = *p.Name
		}
		if p.Protocol != nil {
			port.Protocol = protocols[*p.Protocol]
		}
		out.Ports = append(out.Ports, port)
	}
	for _, e := range s.Endpoints {
		if e.Conditions.Ready != nil && !*e.Conditions.Ready {
			continue
		}
		for _, text := range e.Addresses {
			if a, err := netip.ParseAddr(text); err == nil { // otherwise it is a host name, not a pod
				out.Addrs = append(out.Addrs, a.Unmap())
			}
		}
	}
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

// Services returns the Services with each port's ready pods filled in from the endpoints.
func Services(called []Called, endpoints []Endpoints) []cluster.Service {
	type name struct{ namespace, name string }
	of := make(map[name][]Endpoints, len(called))
	for _, c := range called {
		of[name{c.Namespace, c.Name}] = nil
	}
	for _, e := range endpoints { // of all Services of the cluster
		n := name{e.Namespace, e.Service}
		if some, is := of[n]; is {
			of[n] = append(some, e)
		}
	}
	var services []cluster.Service
	for _, c := range called {
		s := c.Service
		s.Ports = slices.Clone(s.Ports)
		for i := range s.Ports {
			p := &s.Ports[i]
			for _, e := range of[name{s.Namespace, s.Name}] {
				for _, port := range e.Ports {
					if port.Name != c.names[i] || port.Protocol != p.Protocol {
						continue
					}
					for _, a := range e.Addrs {
						p.Pods = append(p.Pods, netip.AddrPortFrom(a, port.Port))
					}
				}
			}
			slices.SortFunc(p.Pods, netip.AddrPort.Compare)
			p.Pods = slices.Compact(p.Pods)
		}
		services = append(services, s)
	}
	return services
}
