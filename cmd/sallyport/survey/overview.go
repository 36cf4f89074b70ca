package survey

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/sallyport/sallyport/api/v1alpha1"
	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/dnscache"
	"github.com/sallyport/sallyport/host/status"
)

// Overview is the combined status of all gateways, agents and routes of a cluster.
type Overview struct {
	VIPs     []VIP             `json:"vips"`
	Routes   []Route           `json:"routes"`
	Pods     []status.Pod      `json:"pods"`    // the selected pods, as the agents report them
	Dropped  map[string]uint64 `json:"dropped"` // packets by reason, of all hosts
	Gateways []Member          `json:"gateways"`
	Agents   []Member          `json:"agents"`
	Names    []dnscache.Entry  `json:"names,omitempty"` // the routes' hostnames, from their VIPs' holders
	Problems []cluster.Problem `json:"problems"`        // without duplicates
	Notes    []cluster.Problem `json:"notes,omitempty"`

	// These are how many gateways and agents the Helm release should have, including those whose pod is missing.
	ExpectedGateways int `json:"expectedGateways"`
	ExpectedAgents   int `json:"expectedAgents"`
}

// VIP is the state of one VIP, merged from the gateways' statuses.
type VIP struct {
	VIP      netip.Addr `json:"vip"`
	Holder   string     `json:"holder"` // gateway, "" for nobody
	Node     string     `json:"node"`   // the holder's node; "" unless the holder itself has answered
	Since    time.Time  `json:"since,omitzero"`
	Term     uint64     `json:"term"`
	Voters   []string   `json:"voters"`           // the gateways that the reporting gateway has recently heard, itself included
	Replicas int        `json:"replicas"`         // the configured number of gateways
	Routes   []string   `json:"routes,omitempty"` // that use the VIP
	Free     bool       `json:"free,omitempty"`   // no route uses the VIP
	Note     string     `json:"note,omitempty"`   // what is wrong, such as why the VIP has no holder

	// Nodes says which nodes may hold the VIP, or are preferred. It is nil unless --vip has the option node= or prefer=.
	Nodes *status.Nodes `json:"nodes,omitempty"`

	// Block is a CIDR of further egress IPs that moves with the VIP, and BlockUsed is how many of them routes use.
	Block     netip.Prefix `json:"block,omitzero"`
	BlockUsed int          `json:"blockUsed,omitempty"`
}

// Route summarizes an EgressRoute and its status conditions.
type Route struct {
	Name     string `json:"name"`
	VIP      string `json:"vip"`
	Holder   string `json:"holder"`
	Pods     int32  `json:"pods"`
	Accepted string `json:"accepted"`
	Ready    string `json:"ready"`
	Message  string `json:"message,omitempty"` // why it is not ready
	Partner  string `json:"partner,omitempty"` // see status.RouteHealth
}

// overview merges the members' statuses and the EgressRoutes. A member is one gateway or agent. extraProblems are added to those
// that the members report.
func overview(members []Member, routes []v1alpha1.EgressRoute, extraProblems ...cluster.Problem) Overview {
	o := Overview{
		Routes: []Route{}, Pods: []status.Pod{}, Dropped: map[string]uint64{},
		Gateways: []Member{}, Agents: []Member{}, Problems: []cluster.Problem{},
	}
	anyReady := slices.ContainsFunc(members, func(m Member) bool { return m.Program == "gateway" && m.Ready })
	for _, m := range members {
		if m.Program == "gateway" {
			o.Gateways = append(o.Gateways, m)
		} else {
			o.Agents = append(o.Agents, m)
		}
		if m.Status == nil {
			continue
		}
		for reason, n := range m.Status.Dropped {
			o.Dropped[reason] += n.Packets
		}
		for _, p := range m.Status.Problems {
			// Skip UnknownVIP from an unready gateway if another gateway is ready. In a rollout, a gateway with a wrong --vip
			// list stays unready and reports the VIPs that it lacks, although the ready gateways may still hold them.
			if m.Ready || !anyReady || p.Reason != cluster.UnknownVIP {
				o.Problems = append(o.Problems, p)
			}
		}
		o.Notes = append(o.Notes, m.Status.Notes...)
		if m.Program != "gateway" {
			o.Pods = append(o.Pods, m.Status.Pods...)
		}
	}
	o.Problems = append(o.Problems, extraProblems...)
	o.Problems, o.Notes = cluster.SortProblems(o.Problems), cluster.SortProblems(o.Notes)
	slices.SortFunc(o.Pods, func(a, b status.Pod) int {
		return cmp.Or(strings.Compare(a.Namespace, b.Namespace), strings.Compare(a.Name, b.Name), a.Addr.Compare(b.Addr))
	})
	o.VIPs, o.Names = mergeVIPs(o.Gateways), mergeDNSEntries(o.Gateways)
	// The routes' statuses may be stale unless some gateway is in contact with the API server.
	statusIsCurrent := slices.ContainsFunc(o.Gateways, func(m Member) bool { return m.Status != nil && m.Status.Live })
	partners := partnersOf(o.Gateways)
	for i := range routes {
		r := summarizeRoute(&routes[i])
		r.Partner = partners[r.Name]
		if !statusIsCurrent {
			r = Route{
				Name: r.Name, VIP: r.VIP, Pods: r.Pods, Accepted: "Unknown",
				Ready: "Unknown", Message: "no gateway is known to update its status",
			}
		}
		o.Routes = append(o.Routes, r)
	}
	slices.SortFunc(o.Routes, func(a, b Route) int { return strings.Compare(a.Name, b.Name) })
	return o
}

// partnersOf returns, by route, the worst state of its partners (status.RouteHealth) that any gateway reports.
func partnersOf(gateways []Member) map[string]string {
	worst := map[string]string{}
	for _, m := range gateways {
		if m.Status == nil {
			continue
		}
		for _, r := range m.Status.Routes {
			if r.Partner != "" && worst[r.Name] != status.PartnerFailing {
				worst[r.Name] = r.Partner
			}
		}
	}
	return worst
}

// addRelease adds the expected numbers of gateways and agents, and the findings about the Helm release.
func (o *Overview) addRelease(r release) {
	o.ExpectedGateways = r.expectedCount("gateway")
	o.ExpectedAgents = r.expectedCount("agent")
	for _, p := range slices.Backward(r.findings()) {
		if p.Severity() == cluster.Info {
			o.Notes = slices.Insert(o.Notes, 0, p)
		} else {
			o.Problems = slices.Insert(o.Problems, 0, p)
		}
	}
}

// mergeVIPs merges the gateways' records. For each VIP it uses the holder's or, without one, that of the gateway that reaches the
// most voters.
func mergeVIPs(gateways []Member) []VIP {
	best := map[netip.Addr]VIP{}
	holders := map[netip.Addr][]string{}
	for _, m := range gateways {
		if m.Status == nil {
			continue
		}
		for _, v := range m.Status.VIPs {
			record := VIP{
				VIP: v.Addr, Holder: v.Holder, Since: v.Since, Term: v.Term, Voters: v.Voters, Replicas: v.Replicas,
				Routes: v.Routes, Free: v.Free, Note: v.WhyIneligible, Nodes: v.Nodes, Block: v.Block, BlockUsed: v.BlockUsed,
			}
			if v.ExcludedByNode { // the VIP's option node= excludes this gateway's node, which is no fault
				record.Note = ""
			}
			if v.Held {
				record.Node, record.Note = m.Node, ""
				holders[v.Addr] = append(holders[v.Addr], v.Holder)
			}
			if bestSoFar, have := best[v.Addr]; !have || saysMore(record, v.Held, bestSoFar) {
				best[v.Addr] = record
			}
		}
	}
	all := slices.AppendSeq([]VIP{}, maps.Values(best))
	slices.SortFunc(all, func(a, b VIP) int { return a.VIP.Compare(b.VIP) })
	for i := range all {
		v := &all[i]
		switch held := holders[v.VIP]; {
		case len(held) > 1:
			v.Note = "held by " + strings.Join(held, " and ") + " at once: a handover is in progress; if this persists, report a bug"
		case len(held) == 0 && v.Holder != "":
			v.Note = "the holder does not answer"
		case v.Holder == "" && !status.IsQuorum(len(v.Voters), v.Replicas):
			v.Note = "no quorum: too few gateways reach each other to elect a holder"
		}
	}
	return all
}

// saysMore reports whether one gateway's record of a VIP should replace another's.
func saysMore(record VIP, isHolders bool, other VIP) bool {
	switch {
	case other.Node != "": // only the holder's record has a Node
		return false
	case isHolders:
		return true
	case len(record.Voters) != len(other.Voters):
		return len(record.Voters) > len(other.Voters)
	}
	// With node= or prefer=, a record without a Note may be from a gateway that node= excludes. The new one may say why an allowed
	// gateway is ineligible.
	return record.Nodes != nil && other.Note == ""
}

// mergeDNSEntries returns the DNS cache entries of all VIPs. For each VIP it uses the holder's if it has any, and otherwise
// another gateway's.
func mergeDNSEntries(gateways []Member) (all []dnscache.Entry) {
	have := map[netip.Addr]bool{}
	for _, held := range []bool{true, false} {
		for _, m := range gateways {
			if m.Status == nil {
				continue
			}
			for _, v := range m.Status.VIPs {
				if have[v.Addr] || v.Held != held {
					continue
				}
				for _, e := range m.Status.Names {
					if e.VIP == v.Addr {
						all, have[v.Addr] = append(all, e), true
					}
				}
			}
		}
	}
	dnscache.Sort(all)
	return all
}

// addresses formats the VIPs of a route's spec.
func addresses(s v1alpha1.EgressRouteSpec) string {
	var texts []string
	for _, v := range s.VIPs {
		texts = append(texts, string(v))
	}
	return cmp.Or(s.VIP, strings.Join(texts, ", "))
}

func summarizeRoute(r *v1alpha1.EgressRoute) Route {
	out := Route{
		Name: r.Name, VIP: addresses(r.Spec), Holder: r.Status.Holder,
		Pods: r.Status.Pods, Accepted: "Unknown", Ready: "Unknown",
	}
	for _, c := range r.Status.Conditions {
		switch c.Type {
		case v1alpha1.Accepted:
			out.Accepted = string(c.Status)
		case v1alpha1.Programmed: // the condition Ready always has the same status
			out.Ready = string(c.Status)
		default:
			continue
		}
		if c.Status != metav1.ConditionTrue && out.Message == "" {
			out.Message = c.Reason + ": " + c.Message
		}
	}
	if r.Status.ObservedGeneration != r.Generation {
		out.Message = cmp.Or(out.Message, "its current spec has not been processed yet")
	}
	return out
}
