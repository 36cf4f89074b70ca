package statuspage

import (
	"cmp"
	"slices"
	"strings"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/status"
)

// Route is the status page's row for an EgressRoute that is in effect, or that has a problem.
type Route struct {
	Name    string   `json:"name"`
	VIP     string   `json:"vip"`     // all of the route's VIPs
	Holders []string `json:"holders"` // of those VIPs
	// Faults has the reasons of the problems of the route and of its VIPs. Only a holder sees all of them.
	Faults  []string `json:"faults"`
	Pods    int      `json:"pods"`
	Packets uint64   `json:"packets"`
	Bytes   uint64   `json:"bytes"`

	// Partner is status.RouteHealth.Partner. Unanswered counts the route's connections through this gateway. It is 0 after
	// the first reply.
	Partner      string       `json:"partner,omitempty"`
	Unanswered   uint64       `json:"unanswered,omitempty"`
	Destinations List[string] `json:"destinations"` // CIDRs and hostnames, for the filter

	Connections int           `json:"connections"`
	Fullest     *status.Ports `json:"fullest,omitempty"` // SNAT ports in use towards the destination that needs the most
}

// noHolder is the fault of a route with a VIP that has no holder.
const noHolder = "NoHolder"

// routes returns the rows, sorted by name. If there are more than mostRoutes, it leaves out routes without a fault first.
func routes(s status.Status, planned []cluster.PlannedRoute) List[Route] {
	byName := map[string]*Route{}
	route := func(name string) *Route {
		if byName[name] == nil {
			byName[name] = &Route{Name: name, Holders: []string{}, Faults: []string{}, Destinations: truncate[string](nil, 0)}
		}
		return byName[name]
	}
	for _, r := range s.Routes {
		out := route(r.Name)
		out.VIP, out.Pods, out.Packets, out.Bytes = r.Addresses(), r.Pods, r.Traffic.Packets, r.Traffic.Bytes
		out.Connections, out.Fullest = r.Connections, r.Fullest
		out.Partner = r.Partner
		if r.Connects.Answered == 0 && r.Partner != status.PartnerOK { // a SYN-ACK that no pod gets is an answer too
			out.Unanswered = r.Connects.Tried
		}
	}
	for _, r := range planned {
		destinations := slices.Clone(r.Hosts)
		for _, d := range r.Destinations {
			destinations = append(destinations, d.CIDR.String())
		}
		route(r.Name).Destinations = truncate(destinations, mostDestinations/min(len(planned), mostRoutes))
	}
	for _, n := range s.Notes {
		if n.Is(cluster.PartnerSilent) {
			include(&route(n.Object.Name).Faults, string(n.Reason))
		}
	}
	routesOfVIP := map[cluster.Object][]string{}
	for _, v := range s.VIPs {
		routesOfVIP[cluster.KindVIP.Named(v.Addr.String())] = v.Routes
		for _, name := range v.Routes {
			if v.Holder == "" {
				include(&route(name).Faults, noHolder)
			} else {
				include(&route(name).Holders, v.Holder)
			}
		}
	}
	for _, p := range s.Problems {
		if p.Object.Kind == cluster.KindRoute {
			include(&route(p.Object.Name).Faults, string(p.Reason))
		} else if p.Effect == cluster.Drop {
			for _, name := range routesOfVIP[p.Object] {
				include(&route(name).Faults, string(p.Reason))
			}
		}
	}
	all := make([]Route, 0, len(byName))
	for _, r := range byName {
		all = append(all, *r)
	}
	compareNames := func(a, b Route) int { return strings.Compare(a.Name, b.Name) }
	// Routes with any fault sort first, so that truncate keeps them.
	slices.SortFunc(all, func(a, b Route) int { return cmp.Or(min(len(b.Faults), 1)-min(len(a.Faults), 1), compareNames(a, b)) })
	list := truncate(all, mostRoutes)
	slices.SortFunc(list.First, compareNames)
	return list
}

func include(list *[]string, item string) {
	if !slices.Contains(*list, item) {
		*list = append(*list, item)
	}
}

// Outage describes the VIPs in use that have no holder.
type Outage struct {
	Routes List[string] `json:"routes"` // that use them
}

// outage returns nil if each VIP in use has a holder.
func outage(vips []status.VIP) *Outage {
	var routes []string
	for _, v := range vips {
		if v.Holder == "" {
			routes = append(routes, v.Routes...)
		}
	}
	if len(routes) == 0 {
		return nil
	}
	slices.Sort(routes)
	return &Outage{Routes: truncate(slices.Compact(routes), mostRoutesOfOutage)}
}

// missing returns the other gateways that this one does not reach.
func missing(s status.Status, gateways []status.Gateway) []string {
	names := []string{}
	for _, g := range gateways {
		lacks := func(v status.VIP) bool { return !slices.Contains(v.Voters, g.Name) }
		if g.Name != s.Name && slices.ContainsFunc(s.VIPs, lacks) {
			names = append(names, g.Name)
		}
	}
	return names
}
