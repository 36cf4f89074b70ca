package server

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/sallyport/sallyport/host/status"
)

var (
	descConnects = desc("route_connects_total", "TCP connections that the route's pods began through this gateway.", "route", "vip")
	descAnswers  = desc("route_answers_total", "TCP connections of the route that a partner accepted through this gateway.",
		"route", "vip")
	descFailing = desc("route_failing", "1 while a destination answers no new TCP connection from the egress IP.", "route",
		"vip", "destination")
	descReady     = desc("route_ready", "1 if the route is Ready, and 0 if it is not, by reason. From the holder of its first VIP, or from all gateways without one.", "route", "reason")
	descRoutePods = desc("route_pods", "Selected pods of the route, by their namespace.", "route", "namespace")
)

// collectRouteHealth emits a gateway's Prometheus metrics on whether each EgressRoute works, and on how many pods use it.
func collectRouteHealth(s *status.Status, gauge func(*prometheus.Desc, float64, ...string), total func(*prometheus.Desc, uint64, ...string)) {
	for _, r := range s.Routes {
		total(descConnects, r.Connects.Tried, r.Name, r.VIP.String())
		total(descAnswers, r.Connects.Answered, r.Name, r.VIP.String())
		if r.Ready != "" {
			gauge(descReady, boolValue(r.Ready == "True"), r.Name, r.Reason)
		}
		for _, f := range r.Failing {
			gauge(descFailing, 1, r.Name, f.Source.String(), f.Destination)
		}
	}
	pods := map[[2]string]int{}
	for _, p := range status.Distinct(s.Pods) {
		for _, route := range p.Routes {
			pods[[2]string{route, p.Namespace}]++
		}
	}
	for labels, n := range pods {
		gauge(descRoutePods, float64(n), labels[0], labels[1])
	}
}
