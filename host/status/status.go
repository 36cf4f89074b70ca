package status

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/dnscache"
	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/internal/netfilter"
	"github.com/sallyport/sallyport/snat"
)

// Status is what GET /status returns and `sallyport status` prints.
type Status struct {
	Program   string    `json:"program"`        // "gateway" or "agent"
	Name      string    `json:"name,omitempty"` // a gateway's name, as in VIP.Holder and VIP.Voters
	Node      string    `json:"node"`
	Version   string    `json:"version"`
	Started   time.Time `json:"started"`
	Netfilter string    `json:"netfilter"` // the packet filter in use; always "nftables"
	// Priority is a gateway's CPU scheduling priority, and Timing the name of its election timing profile.
	Priority string `json:"priority,omitempty"`
	Timing   string `json:"timing,omitempty"`
	Lease    Lease  `json:"lease,omitzero"`
	// PriorityRefused is true if a gateway did not get the priority that it asked for.
	PriorityRefused bool `json:"priorityRefused,omitempty"`
	// LockedBytes is the size of a gateway's executable if that is locked in memory. Otherwise NotLocked has the reason.
	LockedBytes uint64 `json:"lockedBytes,omitempty"`
	NotLocked   string `json:"notLocked,omitempty"`
	// Live is false while the view, the cached cluster state, is the one saved by an earlier run.
	Live bool `json:"live"`
	// ViewAgeSeconds is the time since the view was last known to be complete and current; nil if it never was.
	ViewAgeSeconds *float64                    `json:"viewAgeSeconds,omitempty"`
	Apply          Apply                       `json:"apply"`
	VIPs           []VIP                       `json:"vips"`
	Routes         []Route                     `json:"routes"`
	Pods           []Pod                       `json:"pods"`
	Dropped        map[string]netfilter.Counts `json:"dropped"` // by reason
	// ExclusiveDrops counts, by namespace, the packets that an agent dropped because of exclusive routes. Such a route closes its
	// destinations to the pods that it does not select. Only the namespaces with the most pods on the node are counted.
	ExclusiveDrops map[string]netfilter.Counts `json:"keptOut,omitempty"`
	Problems       []cluster.Problem           `json:"problems"`
	// Names are the hostnames of the routes' FQDN destinations, with their addresses.
	Names []dnscache.Entry `json:"names,omitempty"`
	// Notes are like Problems, but may be intended.
	Notes []cluster.Problem `json:"notes,omitempty"`
	// WrongSources are an agent's pods whose connections have bypassed the VIP. WrongSourceConnections counts such connections
	// since the agent's start.
	WrongSources           []WrongSource `json:"wrongSources,omitempty"`
	WrongSourceConnections uint64        `json:"wrongSourceConnections,omitempty"`
	// SYNRetry is the state of an agent's --syn-retry, which makes pods retransmit a SYN sooner; nil: it is off, or not possible.
	SYNRetry *Retry `json:"synRetry,omitempty"`
	// RequestRetry is the state of an agent's --request-retry, which lowers the pods' minimum TCP retransmission timeout; nil: it is
	// off, or not possible.
	RequestRetry *Retry `json:"requestRetry,omitempty"`
	// FastPath of an agent or a gateway; nil: it is off.
	FastPath *FastPath `json:"fastPath,omitempty"`
	// NodesWithoutAgent counts the ready nodes that are "waiting" for their agent, or have "lost" it; nil: not known.
	NodesWithoutAgent map[string]int `json:"nodesWithoutAgent,omitempty"`
	// Audit of a gateway; nil: there is none.
	Audit *Audit `json:"audit,omitempty"`
	// Namespaces and TopPods are the users of a gateway's VIPs, those with the most connections first.
	Namespaces []snat.User `json:"namespaces,omitempty"`
	TopPods    []snat.User `json:"topPods,omitempty"`
}

// Apply is the result of the last attempt to apply the view to the kernel.
type Apply struct {
	Done    bool      `json:"done"` // at least once since the start
	At      time.Time `json:"at"`
	Seconds float64   `json:"seconds"`
	Errors  uint64    `json:"errors"`
	Error   string    `json:"error,omitempty"` // the last run's, "" when it succeeded
}

// Route is a route that is in effect.
type Route struct {
	Name string       `json:"name"`
	VIP  netip.Addr   `json:"vip"`            // the first VIP, if the route has several
	VIPs []netip.Addr `json:"vips,omitempty"` // set only if the route has several
	Pods int          `json:"pods"`
	// PodsByVIP counts the pods that use each VIP. It is set only if the route has a pool: several VIPs of one address family.
	PodsByVIP map[netip.Addr]int `json:"podsByVIP,omitempty"`
	Traffic   netfilter.Counts   `json:"traffic"` // both directions, on this gateway
	// Connections counts the route's conntrack entries on this gateway. Fullest is the destination that uses the most of the
	// VIP's source ports, or nil. A gateway counts both periodically, as for VIP.Connections.
	Connections int    `json:"connections"`
	Fullest     *Ports `json:"fullest,omitempty"`
	RouteHealth
}

// Addresses formats the route's VIPs for display. Those of a pool come with the number of their pods.
func (r Route) Addresses() string {
	if len(r.VIPs) < 2 {
		return r.VIP.String()
	}
	texts := make([]string, len(r.VIPs))
	for i, vip := range r.VIPs {
		if texts[i] = vip.String(); r.PodsByVIP != nil {
			texts[i] += fmt.Sprintf(" (%d)", r.PodsByVIP[vip])
		}
	}
	return strings.Join(texts, ", ")
}

// Pod is a pod that a route selects. Its agent tunnels its traffic to a VIP, and the gateways allow that traffic.
type Pod struct {
	Namespace string     `json:"namespace"`
	Name      string     `json:"name"`
	Addr      netip.Addr `json:"addr"`
	Node      string     `json:"node"`
	Routes    []string   `json:"routes"`
	// VIPs has, for each of the routes that has a pool, the VIP that this address of the pod uses.
	VIPs map[string]netip.Addr `json:"vips,omitempty"`
	// Subnet is set if the entry stands for all addresses of a subnet. Addr is then the first of them.
	Subnet netip.Prefix `json:"subnet,omitzero"`
}

// Address formats the pod's address or subnet for display.
func (p Pod) Address() string {
	if p.Subnet.IsValid() {
		return p.Subnet.String()
	}
	return p.Addr.String()
}

// RouteList formats the pod's routes for display. A route with a pool comes with the pod's VIP.
func (p Pod) RouteList() string {
	texts := slices.Clone(p.Routes)
	for i, route := range p.Routes {
		if vip, pooled := p.VIPs[route]; pooled {
			texts[i] += "=" + vip.String()
		}
	}
	return strings.Join(texts, ",")
}

// Distinct returns each of a status's pods once. The status lists a dual-stack pod twice.
func Distinct(pods []Pod) []Pod {
	six := slices.IndexFunc(pods, func(p Pod) bool { return p.Addr.Is6() }) // sorted by address, so IPv4 comes first
	if six <= 0 {
		return pods
	}
	type name struct{ namespace, name string }
	seen := make(map[name]bool, six)
	for _, p := range pods[:six] {
		seen[name{p.Namespace, p.Name}] = true
	}
	return slices.DeleteFunc(slices.Clone(pods), func(p Pod) bool { return p.Addr.Is6() && seen[name{p.Namespace, p.Name}] })
}

// SetRoutesAndPods fills in Routes and Pods from the plan, which says which pods use which routes.
func (s *Status) SetRoutesAndPods(plan cluster.Plan) {
	s.Routes, s.Pods = []Route{}, []Pod{}
	for _, r := range plan.Routes {
		route := Route{Name: r.Name, VIP: r.Sources.Of(r.VIP()), Pods: r.Pods}
		if len(r.VIPs) > 1 {
			route.VIPs = r.EgressIPs()
		}
		if r.Pooled() {
			route.PodsByVIP = make(map[netip.Addr]int, len(r.VIPs))
			for _, vip := range route.VIPs {
				route.PodsByVIP[vip] = 0
			}
		}
		s.Routes = append(s.Routes, route)
	}
	// On plain hosts, one Pod object can stand for a whole subnet. The plan then has an entry for each of its addresses, but the
	// status lists the subnet only once.
	listed := map[netip.Prefix]bool{}
	for _, p := range plan.Pods {
		if listed[p.Subnet] {
			continue
		}
		listed[p.Subnet] = p.Subnet.IsValid()
		pod := Pod{Namespace: p.Namespace, Name: p.Name, Addr: p.Addr, Node: p.Node, Subnet: p.Subnet}
		for _, r := range p.Routes {
			pod.Routes = append(pod.Routes, plan.Routes[r].Name)
			if s.Routes[r].PodsByVIP == nil {
				continue
			}
			// VIPFor picks the pod's VIP from the pool, and Sources.Of maps it to the address that partners see.
			if vip := plan.Routes[r].Sources.Of(plan.Routes[r].Pool(inet.FamilyOf(p.Addr)).VIPFor(p)); vip.IsValid() {
				if pod.VIPs == nil {
					pod.VIPs = map[string]netip.Addr{}
				}
				pod.VIPs[plan.Routes[r].Name] = vip
				s.Routes[r].PodsByVIP[vip]++
			}
		}
		s.Pods = append(s.Pods, pod)
	}
}

// SetRoutesOfVIPs adds to each of the Status's VIPs the routes that use it.
func (s *Status) SetRoutesOfVIPs(plan cluster.Plan) {
	for i := range s.VIPs {
		v := &s.VIPs[i]
		for _, r := range plan.Routes {
			if slices.Contains(r.VIPs, v.Addr) {
				v.Routes = append(v.Routes, r.Name)
			}
		}
		slices.Sort(v.Routes)
		v.BlockUsed = len(plan.InBlock(v.Addr))
		v.Free = len(v.Routes) == 0 && s.Apply.Done // before the first apply, the routes may not be known yet
	}
}

// VIP returns the entry of a VIP, which the status must list.
func (s *Status) VIP(addr netip.Addr) *VIP {
	return &s.VIPs[slices.IndexFunc(s.VIPs, func(v VIP) bool { return v.Addr == addr })]
}

// OfHeldVIPs filters the connection counts of namespaces or pods, and keeps those for the VIPs that this gateway holds. The
// counts for other VIPs would be too low, because closed and unanswered connections are not replicated to a standby.
func (s *Status) OfHeldVIPs(users []snat.User) []snat.User {
	return slices.DeleteFunc(slices.Clone(users), func(u snat.User) bool {
		return !slices.ContainsFunc(s.VIPs, func(v VIP) bool { return v.Held && v.Carries(u.VIP) })
	})
}

// ProblemSource returns what one part of a daemon finds wrong at present.
type ProblemSource func() []cluster.Problem

// Collect adds the sources' problems to the status, in their order.
func (s *Status) Collect(sources []ProblemSource) {
	for _, source := range sources {
		s.Problems = append(s.Problems, source()...)
	}
}
