package statuspage

import (
	"cmp"
	"maps"
	"math"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/election"
	"github.com/sallyport/sallyport/host/status"
	"github.com/sallyport/sallyport/host/status/summary"
)

// View is all that the page shows, as one gateway knows it. It stays small: pods are counted, not named, and lists that
// could have thousands of items are truncated.
type View struct {
	Gateway  string                `json:"gateway"`
	Node     string                `json:"node"` // the node that this gateway runs on
	Version  string                `json:"version"`
	Timing   string                `json:"timing"` // the election's timing profile (--timing)
	Started  time.Time             `json:"started"`
	Live     bool                  `json:"live"`            // false: the cluster state is an earlier run's
	Error    string                `json:"error,omitempty"` // why the cluster state is not in the kernel
	Gateways []Gateway             `json:"gateways"`
	Missing  []string              `json:"missing"`          // the gateways that this one does not reach
	Outage   *Outage               `json:"outage,omitempty"` // the VIPs in use that have no holder
	VIPs     []VIP                 `json:"vips"`
	Routes   List[Route]           `json:"routes"`
	Hosts    List[Host]            `json:"hosts"`
	Nodes    List[Node]            `json:"nodes"` // the cluster's nodes
	Dropped  []Dropped             `json:"dropped"`
	Problems List[cluster.Problem] `json:"problems"`

	// The first screen has the same summary as `sallyport status`.
	Faults        int                 `json:"faults"`          // how many things are wrong
	Causes        List[summary.Cause] `json:"causes"`          // the faults, with similar ones grouped
	NotesHeadline string              `json:"doubt,omitempty"` // shown if there are no faults, but serious notes
	Notes         List[summary.Cause] `json:"notes"`
	Holdings      []summary.Holding   `json:"holdings"`         // the VIPs of each gateway
	Blocks        []summary.Block     `json:"blocks,omitempty"` // the CIDRs of further egress IPs that move with a VIP
	Free          string              `json:"free"`             // the VIPs that no route uses, written as address ranges
}

// List is the start of a list, and the number of items that were left out.
type List[T any] struct {
	First   []T `json:"first"`
	Omitted int `json:"more"` // left out
}

// VIP is a VIP and what this gateway knows of its holders.
type VIP struct {
	VIP            netip.Addr   `json:"vip"`
	Holder         string       `json:"holder"` // "" for nobody
	Held           bool         `json:"held"`   // by this gateway
	Term           uint64       `json:"term"`   // of the leader election
	Voters         []string     `json:"voters"`
	Replicas       int          `json:"replicas"`           // the configured number of gateways
	WhyIneligible  string       `json:"barred,omitempty"`   // why this gateway is not eligible to hold the VIP
	Nodes          string       `json:"nodes,omitempty"`    // the node selectors in the options node= and prefer= of --vip
	ExcludedByNode bool         `json:"excluded,omitempty"` // this gateway's node does not match node=
	Routes         List[string] `json:"routes"`             // that use the VIP
	Free           bool         `json:"free"`               // no route uses the VIP
	// Replicated is false if connections are not replicated at all. Only the holder knows a VIP's Standbys. InSync says
	// whether this gateway, as a standby, has caught up.
	Replicated   bool          `json:"replicated"`
	InSync       bool          `json:"inStep"`
	Standbys     []Standby     `json:"standbys"`
	Connections  int           `json:"connections"`
	FullestPorts *status.Ports `json:"worst,omitempty"` // source ports used towards the fullest destination; nil: none
	Periods      []Period      `json:"spells"`          // the history of the VIP's holders
}

// Standby is a standby that follows this gateway.
type Standby struct {
	Name            string  `json:"name"`
	InSync          bool    `json:"inStep"`
	LagMilliseconds float64 `json:"lagMilliseconds"` // rounded, so that an idle gateway's view does not change
}

// Gateway is a voting gateway.
type Gateway struct {
	status.Gateway

	Page string `json:"page,omitempty"` // its URL; "": other hosts cannot open it
}

// Host is a partner's host name that a route uses.
type Host struct {
	Name            string       `json:"name"`
	VIP             netip.Addr   `json:"vip"`
	Addresses       []netip.Addr `json:"addresses"`         // the first few of those that DNS has now
	Omitted         int          `json:"more"`              // how many of the current addresses were left out
	FormerAddresses int          `json:"before"`            // how many earlier addresses are still known
	Failure         string       `json:"trouble,omitempty"` // why the name could not be resolved
}

// Node is a node of the cluster.
type Node struct {
	Name string `json:"name"`
	Pods int    `json:"pods"` // how many of its pods an EgressRoute selects
}

// Dropped counts the packets dropped on this host for one reason.
type Dropped struct {
	Reason  string `json:"reason"`
	Packets uint64 `json:"packets"`
}

// The most items of each kind that the page shows.
const (
	mostRoutes          = 500
	mostDestinations    = 4000 // of all routes together
	mostNodes           = 200
	mostHosts           = 500
	mostAddressesOfHost = 8
	mostRoutesOfVIP     = 5
	mostRoutesOfOutage  = 10
	mostProblems        = 50
)

// Site is what a gateway knows beyond its status.
type Site struct {
	Periods  func(vip netip.Addr) []election.Period // the history of a VIP's holders
	Pauses   []status.Pause                         // the times in which this gateway did not run
	Nodes    []string                               // the names of all nodes of the cluster
	Gateways []status.Gateway
	Routes   []cluster.PlannedRoute
	Port     uint16 // at which gateways serve their pages to other hosts; 0: they do not
}

// BuildView builds the page's data from a gateway's status.
func BuildView(s status.Status, site Site) View {
	faults := summary.Problems(s)
	v := View{
		Gateway: s.Name, Node: s.Node, Version: s.Version, Timing: s.Timing, Started: s.Started, Live: s.Live, Error: s.Apply.Error,
		VIPs: []VIP{}, Dropped: []Dropped{}, Problems: truncate(s.Problems, mostProblems),
		Faults: len(faults), Causes: truncate(summary.Causes(faults), mostProblems), Holdings: summary.Holdings(summary.Holders(s)),
		Blocks: summary.Blocks(s), NotesHeadline: summary.NotesHeadline(s.Notes),
		Notes: truncate(summary.Causes(s.Notes), mostProblems),
	}
	var free []netip.Addr
	for _, x := range s.VIPs {
		if x.Free {
			free = append(free, x.Addr)
		}
		out := VIP{
			VIP: x.Addr, Holder: x.Holder, Held: x.Held, Term: x.Term, Voters: x.Voters, Replicas: x.Replicas,
			WhyIneligible: x.WhyIneligible, Nodes: x.Nodes.String(), ExcludedByNode: x.ExcludedByNode,
			Routes: truncate(x.Routes, mostRoutesOfVIP), Free: x.Free, Connections: x.Connections,
			Standbys: []Standby{}, Periods: history(site.Periods(x.Addr), site.Pauses),
		}
		if len(x.Ports) > 0 {
			out.FullestPorts = &x.Ports[0].Ports
		}
		if r := x.Replication; r != nil {
			out.Replicated, out.InSync = true, r.InSync
			for _, b := range r.Standbys {
				out.Standbys = append(out.Standbys, Standby{Name: b.Name, InSync: b.InSync, LagMilliseconds: math.Round(b.LagSeconds * 1000)})
			}
		}
		v.VIPs = append(v.VIPs, out)
	}
	v.Free = summary.Ranges(free)
	v.Routes, v.Nodes = routes(s, site.Routes), truncate(podsPerNode(status.Distinct(s.Pods), site.Nodes), mostNodes)
	v.Outage = outage(s.VIPs)
	v.Missing = missing(s, site.Gateways)
	v.Gateways = []Gateway{}
	for _, g := range site.Gateways {
		out := Gateway{Gateway: g}
		if site.Port != 0 && g.Addr.IsValid() {
			out.Page = "http://" + netip.AddrPortFrom(g.Addr, site.Port).String() + "/"
		}
		v.Gateways = append(v.Gateways, out)
	}
	hosts := make([]Host, 0, len(s.Names))
	for _, e := range s.Names {
		now, before := e.Split()
		some := truncate(now, mostAddressesOfHost)
		hosts = append(hosts, Host{
			Name: e.Host, VIP: e.VIP, Addresses: some.First, Omitted: some.Omitted,
			FormerAddresses: len(before), Failure: e.Failure,
		})
	}
	v.Hosts = truncate(hosts, mostHosts)
	for _, reason := range slices.Sorted(maps.Keys(s.Dropped)) {
		v.Dropped = append(v.Dropped, Dropped{Reason: reason, Packets: s.Dropped[reason].Packets})
	}
	return v
}

// podsPerNode counts the pods of each node, and sorts the nodes with the most pods first.
func podsPerNode(pods []status.Pod, names []string) []Node {
	counts := make(map[string]int, len(names))
	for _, name := range names {
		counts[name] = 0
	}
	for _, p := range pods {
		counts[p.Node]++
	}
	nodes := make([]Node, 0, len(counts))
	for name, n := range counts {
		nodes = append(nodes, Node{Name: name, Pods: n})
	}
	slices.SortFunc(nodes, func(a, b Node) int { return cmp.Or(b.Pods-a.Pods, strings.Compare(a.Name, b.Name)) })
	return nodes
}

func truncate[T any](all []T, most int) List[T] {
	n := min(len(all), most)
	return List[T]{First: append([]T{}, all[:n]...), Omitted: len(all) - n}
}
