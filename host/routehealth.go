package host

import (
	"net/netip"

	"github.com/prometheus/client_golang/prometheus"
)

// RouteHealth is what a gateway has seen of whether a route works.
type RouteHealth struct {
	// Ready is the status of the route's condition Ready, and Reason its reason. They are "" if another gateway holds the
	// route's first VIP.
	Ready  string `json:"ready,omitempty"`
	Reason string `json:"reason,omitempty"`
	// Partner is PartnerOK, PartnerFailing, or "" if this gateway has lately seen no new TCP connection of the route.
	Partner  string           `json:"partner,omitempty"`
	Failing  []FailingPartner `json:"failing,omitempty"`
	Connects Connects         `json:"connects,omitzero"`
}

// The values of RouteHealth.Partner.
const (
	PartnerOK      = "ok"
	PartnerFailing = "failing"
)

// FailingPartner is the cidr or host of a route's destination that has stopped answering an egress IP.
type FailingPartner struct {
	Destination string     `json:"destination"`
	Source      netip.Addr `json:"source"`
}

// Connects counts the TCP connections that a route's pods have begun through this gateway.
type Connects struct {
	Tried    uint64 `json:"tried"`
	Answered uint64 `json:"answered"`
}

// Plus returns the sum with further connections.
func (c Connects) Plus(tried, answered int) Connects {
	return Connects{Tried: c.Tried + uint64(tried), Answered: c.Answered + uint64(answered)}
}

var (
	descConnects  = desc("route_connects_total", "TCP connections that the route's pods began through this gateway.", "route", "vip")
	descAnswers   = desc("route_answers_total", "TCP connections of the route that a partner accepted through this gateway.", "route", "vip")
	descFailing   = desc("route_failing", "1 while a destination that answered before answers no new TCP connection from the egress IP.", "route", "vip", "destination")
	descReady     = desc("route_ready", "1 if the route is Ready, and 0 if it is not, by reason. From the holder of its first VIP, or from all gateways without one.", "route", "reason")
	descRoutePods = desc("route_pods", "Selected pods of the route, by their namespace.", "route", "namespace")
)

func collectRouteHealth(s *Status, gauge func(*prometheus.Desc, float64, ...string), total func(*prometheus.Desc, uint64, ...string)) {
	for _, r := range s.Routes {
		total(descConnects, r.Connects.Tried, r.Name, r.VIP.String())
		total(descAnswers, r.Connects.Answered, r.Name, r.VIP.String())
		if r.Ready != "" {
			gauge(descReady, flag(r.Ready == "True"), r.Name, r.Reason)
		}
		for _, f := range r.Failing {
			gauge(descFailing, 1, r.Name, f.Source.String(), f.Destination)
		}
	}
	pods := map[[2]string]int{}
	for _, p := range Distinct(s.Pods) {
		for _, route := range p.Routes {
			pods[[2]string{route, p.Namespace}]++
		}
	}
	for labels, n := range pods {
		gauge(descRoutePods, float64(n), labels[0], labels[1])
	}
}
