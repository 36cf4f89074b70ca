package trace

import (
	"net/netip"
	"slices"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/host/doctor"
	"github.com/sallyport/sallyport/internal/netfilter"
)

// Facts are the responses that `sallyport trace` has collected from the API server, the agent and the gateways. A "program"
// here is an agent or a gateway, and its "view" is its cached cluster state.
type Facts struct {
	Question Question // the packet to trace
	// Dialled is set if the pod connects to a Service, which its node DNATs to the Question's destination. It has the Service's
	// address.
	Dialled cluster.Packet
	// API is the pod as the API server has it; nil if there is no API server, as on plain hosts.
	API *Pod
	// Agent of the pod's node; nil: it did not answer, for the reason in Silent.
	Agent    *Agent
	Gateways []Gateway
	// Silent lists the programs that were asked and did not answer.
	Silent []Silent
	// Probe is the result of a real connection to the destination, and Echo that of one to --echo-url. Each is nil unless the
	// user asked for it.
	Probe *Probe
	Echo  *Echo
}

// Pod as the API server has it.
type Pod struct {
	Found bool
	Node  string
	Phase string
	Addrs []netip.Addr
	Annotation
}

// Annotation is the pod's annotation sallyport.dev/egress-routes, as the API server has it.
type Annotation struct {
	Value string
	Given bool // the annotation is present, even if empty
}

// Silent is an agent or gateway that did not respond.
type Silent struct{ Program, Where, Why string }

// Common is the part of the response to GET /trace that agents and gateways share.
type Common struct {
	Node       string `json:"node"`
	Live       bool   `json:"live"`  // its view comes from the source, not from the saved file
	ApplyError string `json:"apply"` // why the last view is not in the kernel, "" when it is
	// View is what should happen to the packet according to the program's view.
	View cluster.Explanation `json:"view"`
	// PendingFilter and PendingTunnel are the wanted state that the kernel lacks: in nftables, and for the tunnel.
	PendingFilter []netfilter.Pending `json:"filter,omitempty"`
	PendingTunnel tunnel.Pending      `json:"tunnel"`
	Settings      []string            `json:"settings,omitempty"` // the host's settings that keep the tunnel from working
	Device        string              `json:"device"`             // of the tunnel
	// KernelRoute is the kernel's route: on an agent for the marked packet to the destination, on a gateway for the reply to
	// the pod.
	KernelRoute      tunnel.Lookup `json:"way"`
	KernelRouteError string        `json:"noWay,omitempty"` // set if the lookup failed
	// NodeProblems are mistakes in this host's Node, because of which other hosts reject its tunnel packets.
	NodeProblems []string `json:"refused,omitempty"`
	// Errors are the failures to read parts of this answer.
	Errors []string `json:"errors,omitempty"`
	// Connections is a sample of the pod's connections to the destination in this host's conntrack table.
	Connections []Connection `json:"connections,omitempty"`
	// Contacted lists the addresses to which the pod has connections on the packet's port. Those that have never replied come
	// first.
	Contacted []netip.Addr `json:"contacted,omitempty"`
}

// AddNodeProblems adds to NodeProblems the program's problems with its own Node, such as a Node that lacks the address that the
// program sends from.
func (c *Common) AddNodeProblems(own []cluster.Problem) {
	for _, p := range own {
		if p.Reason == cluster.UnknownNode {
			c.NodeProblems = append(c.NodeProblems, p.String())
		}
	}
}

// Connection as conntrack has it.
type Connection struct {
	From       netip.AddrPort `json:"from"`
	Translated netip.AddrPort `json:"as"` // after translation
	Answered   bool           `json:"answered"`
	Mark       uint32         `json:"mark"`
}

// Agent is the answer of the agent on the pod's node.
type Agent struct {
	Common
	// Mark is the mark that the node's kernel should give packets for the VIP.
	Mark          uint32     `json:"mark"`
	Remote        netip.Addr `json:"remote,omitzero"` // where packets for the VIP are tunnelled to
	InterfaceGone bool       `json:"left,omitempty"`  // the pod's interface is gone
	// DivertedAt lists the devices at which Sallyport's BPF programs divert pods' packets to netfilter, which they would
	// otherwise bypass.
	DivertedAt []string `json:"caught,omitempty"`
	// Endpoint is the address to which a Service translates the packet on this node; zero: none is known.
	Endpoint netip.AddrPort `json:"endpoint,omitzero"`
	// Callers is set if the pod connects to a VIP, to reach a Service that shares that address. It has the pod's address and its
	// node's, because the route may allow either as the source of inbound connections.
	Callers []netip.Addr `json:"callers,omitempty"`
	// IPVS is true if kube-proxy runs in mode ipvs, which translates Services after our rules.
	IPVS bool `json:"ipvs,omitempty"`
	// Path says how large packets to the VIP can be; nil: there is no tunnel to send them through.
	Path *doctor.Path `json:"path,omitempty"`
}

// Gateway is the answer of one gateway replica.
type Gateway struct {
	Common
	Name       string `json:"name"`
	Configured bool   `json:"known"` // it is configured to hold the VIP
	// VIPs are all that it is configured to hold.
	VIPs   []netip.Addr   `json:"vips,omitempty"`
	Blocks cluster.Blocks `json:"blocks,omitempty"` // each VIP's CIDR of further egress IPs
	// Inbound is what should happen to an inbound connection according to the gateway's view. It is nil if an outbound packet is
	// traced, or if the gateway has no view.
	Inbound       *cluster.CallbackExplanation `json:"call,omitempty"`
	Held          bool                         `json:"held"`
	Holder        string                       `json:"holder"`
	Voters        []string                     `json:"voters"`
	Quorum        int                          `json:"quorum"`
	WhyIneligible string                       `json:"barred,omitempty"` // why it is not eligible to hold the VIP
	TunnelAddr    netip.Addr                   `json:"inside,omitzero"`  // the address that nodes tunnel to, if it is not the VIP
	// Nodes describes the options node= and prefer= of --vip, which select the nodes that may or should hold the VIP.
	// ExcludedByNode is true if this gateway's node does not match node=.
	Nodes          string `json:"nodes,omitempty"`
	ExcludedByNode bool   `json:"excluded,omitempty"`
	// AssignedAddrs lists those of the VIP's addresses that the kernel has. FenceOpenFor is how much longer each address's
	// packets may pass the fence, the nftables rules that silence a VIP without a lease.
	AssignedAddrs []netip.Addr                 `json:"has,omitempty"`
	FenceOpenFor  map[netip.Addr]time.Duration `json:"open,omitempty"`
	// PartnerRoute is the kernel's route to the partner.
	PartnerRoute      tunnel.Lookup `json:"outward"`
	Interface         string        `json:"interface,omitempty"` // of the VIP
	PartnerRouteError string        `json:"noOutward,omitempty"`
	Conflict          string        `json:"conflict,omitempty"` // another host that claims the VIP
	ReplyTunnelEnd    netip.Addr    `json:"back,omitzero"`      // the tunnel end that replies to the pod should go to
	// Impairments are the gateway's problems that harm the VIP's traffic.
	Impairments []string `json:"impairments,omitempty"`
	// RouteProblems are the holder's problems with the packet's route.
	RouteProblems []string `json:"routeProblems,omitempty"`
	// Rejections say why the gateway rejects such a new connection of the pod. Limits are those of its route.
	Rejections []string       `json:"rejections,omitempty"`
	Limits     cluster.Limits `json:"limits,omitzero"`
}

// Probe is the result of a real connection from the pod. The server may respond with the address that it saw as the source.
type Probe struct {
	Connected  bool       `json:"connected"`
	SeenSource netip.Addr `json:"seen,omitzero"` // the source address that the outside saw
	// PossibleSources is set instead of SeenSource if the server's response has several addresses. Any of them may be the source.
	PossibleSources []netip.Addr `json:"listed,omitempty"`
	// Error says why there was no connection, or how the server refused to serve it.
	Error string `json:"error,omitempty"`
	// Address is the address and port that a hostname or a URL was resolved to.
	Address netip.AddrPort `json:"address,omitzero"`
}

// ReportsSource reports whether the server has named the address as the source, or as one of several addresses.
func (p Probe) ReportsSource(addr netip.Addr) bool {
	return addr.IsValid() && (p.SeenSource == addr || slices.Contains(p.PossibleSources, addr))
}

// Echo is the result of a request to a service that answers with its client's address.
type Echo struct {
	Probe
	// EgressIP is the source that the pod's routes give to connections to the service; zero: none is known.
	EgressIP netip.Addr
}
