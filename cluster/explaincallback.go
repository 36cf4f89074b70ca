package cluster

import (
	"net/netip"
	"slices"
	"strings"
)

// CallbackExplanation tells `sallyport trace` what happens to inbound connections (callbacks) to one port of a VIP.
type CallbackExplanation struct {
	Routes []string       `json:"routes,omitempty"` // the routes that have the VIP
	From   []netip.Prefix `json:"from,omitempty"`   // the source CIDRs that those routes allow at the port
	// Service is the NAMESPACE/NAME of the Service that receives the connections, or "". Admitted are the source CIDRs that
	// this Service allows, which may be narrower than From.
	Service  string           `json:"service,omitempty"`
	Admitted []netip.Prefix   `json:"admitted,omitempty"`
	Pods     []netip.AddrPort `json:"pods,omitempty"` // the Service's ready pods
	// RefusedServices lists the Problems of the other Services that ask for the port.
	RefusedServices []string `json:"refused,omitempty"`
}

// ExplainCallback explains which Service answers at the port of the VIP, and why other Services that ask for it do not. to has
// the VIP, the protocol and the port.
func ExplainCallback(s Snapshot, to Packet) (out CallbackExplanation) {
	plan, problems := Build(s, nil)
	for i := range s.Routes {
		if r := &s.Routes[i]; slices.Contains(r.VIPs, to.Dst) {
			out.Routes = append(out.Routes, r.Name)
			out.From = append(out.From, r.callers(to.Protocol, to.Port)...)
		}
	}
	slices.Sort(out.Routes)
	out.From = slices.DeleteFunc(normalize(out.From), func(p netip.Prefix) bool { return p.Addr().Is6() != to.Dst.Is6() })
	for _, c := range plan.Callbacks {
		if c.VIP == to.Dst && c.Protocol == to.Protocol && c.Port == to.Port {
			out.Service, out.Admitted, out.Pods = c.Service, c.From, c.Pods
		}
	}
	for i := range s.Services {
		service := &s.Services[i]
		if !service.wants(to, out.Routes) || service.Namespace+"/"+service.Name == out.Service {
			continue
		}
		for _, p := range problems {
			if p.Object == serviceObject(service) {
				out.RefusedServices = append(out.RefusedServices, p.String())
			}
		}
	}
	return out
}

// wants reports whether the Service has the packet's port and names one of the routes in its annotation.
func (s *Service) wants(to Packet, routes []string) bool {
	isOneOfRoutes := func(name string) bool { return slices.Contains(routes, strings.TrimSpace(name)) }
	return slices.ContainsFunc(s.Ports, func(p ServicePort) bool { return p.Protocol == to.Protocol && p.Port == to.Port }) &&
		slices.ContainsFunc(strings.Split(s.Annotation, ","), isOneOfRoutes)
}
