package objects

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/sallyport/sallyport/api/v1alpha1"
	"github.com/sallyport/sallyport/cluster"
)

// Limits of one Service. Entries beyond them are ignored and reported.
const (
	MostServicePorts = 1024
	MostSourceRanges = 4096
)

// longestAffinity is the API server's limit of sessionAffinityConfig.clientIP.timeoutSeconds.
const longestAffinity = 24 * 60 * 60

// CallbackService is a Service of Sallyport's loadBalancerClass, which serves inbound connections to a VIP. Its pods are
// listed separately, in Endpoints.
type CallbackService struct {
	cluster.Service
	// Ignored says which parts of the Service are not in effect. Such mistakes do not invalidate the Service. An invalid object
	// leaves its last valid version in effect, and that version might allow more clients than this one.
	Ignored field.ErrorList

	names []string // the names of its ports, by which Endpoints refer to them
}

// Service converts an API Service. It returns false if the Service is not of our class or is being deleted.
func Service(s *corev1.Service) (CallbackService, bool) {
	class := s.Spec.LoadBalancerClass
	if s.Spec.Type != corev1.ServiceTypeLoadBalancer || class == nil || *class != v1alpha1.LoadBalancerClass || s.DeletionTimestamp != nil {
		return CallbackService{}, false
	}
	out := CallbackService{Service: cluster.Service{
		Namespace: s.Namespace, Name: s.Name, UID: string(s.UID), Created: s.CreationTimestamp.Time.UTC(), Annotation: s.Annotations[v1alpha1.RoutesAnnotation],
		Requested: s.Spec.LoadBalancerIP,
	}}
	labels := map[string]string(nil) // clearOversized also checks labels, but no selector looks at a Service's
	out.Ignored = clearOversized(&labels, &out.Annotation)
	spec := field.NewPath("spec")
	out.readSources(spec.Child("loadBalancerSourceRanges"), s.Spec.LoadBalancerSourceRanges)
	out.readPorts(spec.Child("ports"), s.Spec.Ports)
	out.readAffinity(spec, &s.Spec)
	return out, true
}

// StillInEffectWarning returns a warning to append to the Problem of an invalid update, which may have been meant to withdraw a
// permission. kept points to the version that stays in effect. The result is "" for an object that grants no permission.
func StillInEffectWarning(kept any) string {
	route, isRoute := kept.(*cluster.Route)
	if _, isService := kept.(*CallbackService); isService || isRoute && len(route.Callbacks) > 0 {
		return "; until then the last valid version stays in effect, and its callers are still allowed"
	}
	if isRoute {
		return "; until then the last valid version stays in effect, with its VIPs and namespaces"
	}
	return ""
}

// mostIgnored is how many mistakes of one Service are reported.
const mostIgnored = 20

func (c *CallbackService) ignore(err *field.Error) {
	if len(c.Ignored) < mostIgnored {
		c.Ignored = append(c.Ignored, err)
	}
}

// firstEntries returns at most the first most entries of a list, and records an error in c if there are more.
func firstEntries[T any](c *CallbackService, path *field.Path, all []T, most int) []T {
	if len(all) > most {
		c.ignore(field.Forbidden(path, fmt.Sprintf("has %d entries, and only the first %d are used: list fewer", len(all), most)))
	}
	return all[:min(len(all), most)]
}

func (c *CallbackService) readSources(path *field.Path, all []string) {
	if len(all) > 0 {
		c.Sources = []netip.Prefix{} // not nil, which would allow everybody if no entry is valid
	}
	for i, text := range firstEntries(c, path, all, MostSourceRanges) {
		p, err := netip.ParsePrefix(strings.TrimSpace(text)) // the API server allows the spaces
		if err != nil {
			c.ignore(field.Invalid(path.Index(i), text, "not a CIDR, so it allows no caller: write one such as 198.51.100.0/24, or 198.51.100.7/32 for one address"))
			continue
		}
		c.Sources = append(c.Sources, p.Masked())
	}
}

// readPorts also checks what an API server would have refused, because manifests from a --source directory have passed none.
func (c *CallbackService) readPorts(path *field.Path, all []corev1.ServicePort) {
	if len(all) == 0 {
		c.ignore(field.Required(path, "the Service has no ports: write one such as {port: 443, targetPort: 8443}"))
	}
	for i, p := range firstEntries(c, path, all, MostServicePorts) {
		protocol, err := checkPort(path.Index(i), p.Protocol, p.Port)
		same := func(q cluster.ServicePort) bool { return q.Protocol == protocol && int32(q.Port) == p.Port }
		if err == nil && slices.ContainsFunc(c.Ports, same) {
			err = field.Invalid(path.Index(i).Child("port"), p.Port, "an earlier entry has this port, so this one is ignored: remove one")
		}
		if err != nil {
			c.ignore(err)
			continue
		}
		c.Ports, c.names = append(c.Ports, cluster.ServicePort{Protocol: protocol, Port: uint16(p.Port)}), append(c.names, p.Name)
		c.NodePorts = c.NodePorts || p.NodePort != 0
	}
}

var protocols = map[corev1.Protocol]cluster.Protocol{
	"": cluster.TCP, corev1.ProtocolTCP: cluster.TCP, corev1.ProtocolUDP: cluster.UDP, corev1.ProtocolSCTP: cluster.SCTP,
}

// checkPort checks a port of a Service or an EndpointSlice, and returns its protocol.
func checkPort(path *field.Path, name corev1.Protocol, port int32) (cluster.Protocol, *field.Error) {
	protocol, known := protocols[name]
	switch {
	case !known:
		return 0, field.Invalid(path.Child("protocol"), string(name), "not a protocol, so the port is ignored: write TCP, UDP or SCTP, in capitals")
	case port == 0:
		return 0, field.Required(path.Child("port"), "the entry is ignored: write a port from 1 to 65535")
	case port < 0 || port > 65535:
		return 0, field.Invalid(path.Child("port"), port, "not a port, so the entry is ignored: write a number from 1 to 65535")
	}
	return protocol, nil
}

func (c *CallbackService) readAffinity(path *field.Path, spec *corev1.ServiceSpec) {
	switch spec.SessionAffinity {
	case "", corev1.ServiceAffinityNone:
		return
	case corev1.ServiceAffinityClientIP:
	default:
		c.ignore(field.Invalid(path.Child("sessionAffinity"), string(spec.SessionAffinity), "not an affinity, so it is ignored: write ClientIP or None"))
		return
	}
	seconds := corev1.DefaultClientIPServiceAffinitySeconds
	if config := spec.SessionAffinityConfig; config != nil && config.ClientIP != nil && config.ClientIP.TimeoutSeconds != nil {
		if given := *config.ClientIP.TimeoutSeconds; 1 <= given && given <= longestAffinity {
			seconds = given
		} else {
			c.ignore(field.Invalid(path.Child("sessionAffinityConfig", "clientIP", "timeoutSeconds"), given,
				fmt.Sprintf("out of range, so the default of %d is used: write a number from 1 to %d", seconds, longestAffinity)))
		}
	}
	c.Affinity = time.Duration(seconds) * time.Second
}
