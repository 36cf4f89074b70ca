package savedview

import (
	"net/netip"
	"time"

	"github.com/sallyport/sallyport/cluster"
)

// These types are the format of a cluster.Snapshot on disk, which is the first JSON value of the file. They are copies, so that
// no change of package cluster changes stored data. A field may be added, because readers ignore the fields that they do not know.
type saved struct {
	Routes     []route        `json:"Routes"`
	Pods       []pod          `json:"Pods"`
	Namespaces []namespace    `json:"Namespaces"`
	Nodes      []node         `json:"Nodes"`
	Internal   []netip.Prefix `json:"Internal"`
	Services   []service      `json:"Services,omitempty"`
	Problems   []problem      `json:"Problems"`
}

type route struct {
	Name              string        `json:"Name"`
	Generation        int64         `json:"Generation"`
	Created           time.Time     `json:"Created"`
	VIPs              []netip.Addr  `json:"VIPs,omitempty"`
	NamespaceSelector selector      `json:"NamespaceSelector"`
	PodSelector       *selector     `json:"PodSelector"`
	Destinations      []destination `json:"Destinations"`
	routeOptions
	Callbacks []callback `json:"Callbacks,omitempty"`

	// VIP and Second are the route's first and second VIP in files of earlier releases. Those files use the field VIPs only for a
	// route with several VIPs of one address family. This release reads the two fields, and never writes them.
	VIP    netip.Addr `json:"VIP,omitzero"`
	Second netip.Addr `json:"Second,omitzero"`
}

// routeOptions converts to and from cluster.RouteOptions, so the compiler asks for each new option to be saved.
type routeOptions struct {
	FailOpen  bool           `json:"FailOpen"`
	Exclusive bool           `json:"Exclusive"`
	Audit     bool           `json:"Audit,omitempty"`
	Limits    cluster.Limits `json:"-"` // saved in the appendix
}

type selector struct {
	MatchLabels map[string]string `json:"MatchLabels"`
	Expressions []requirement     `json:"Expressions"`
}

type requirement struct {
	Key      string   `json:"Key"`
	Operator string   `json:"Operator"`
	Values   []string `json:"Values"`
}

type destination struct {
	CIDR   netip.Prefix   `json:"CIDR"`
	Except []netip.Prefix `json:"Except"`
	Ports  []port         `json:"Ports"`
	Host   string         `json:"Host,omitempty"`
}

type port struct {
	Protocol uint8  `json:"Protocol"`
	First    uint16 `json:"First"`
	Last     uint16 `json:"Last"`
}

type callback struct {
	From  []netip.Prefix `json:"From"`
	Ports []port         `json:"Ports"`
}

type pod struct {
	Namespace   string            `json:"Namespace"`
	Name        string            `json:"Name"`
	UID         string            `json:"UID"`
	Labels      map[string]string `json:"Labels"`
	Annotation  string            `json:"Annotation"`
	Annotated   bool              `json:"Annotated"`
	Node        string            `json:"Node"`
	Addrs       []netip.Addr      `json:"Addrs"`
	HostNetwork bool              `json:"HostNetwork"`
	Ended       bool              `json:"Ended"`
	Terminating bool              `json:"Terminating"`
	Subnets     []netip.Prefix    `json:"Subnets,omitempty"`
}

type namespace struct {
	Name       string            `json:"Name"`
	Labels     map[string]string `json:"Labels"`
	Annotation string            `json:"Annotation"`
	Annotated  bool              `json:"Annotated"`
}

type node struct {
	Name     string         `json:"Name"`
	Addrs    []netip.Addr   `json:"Addrs"`
	PodCIDRs []netip.Prefix `json:"PodCIDRs"`
	Zone     string         `json:"Zone,omitempty"`
}

type service struct {
	Namespace  string         `json:"Namespace"`
	Name       string         `json:"Name"`
	UID        string         `json:"UID"`
	Created    time.Time      `json:"Created"`
	Annotation string         `json:"Annotation"`
	Sources    []netip.Prefix `json:"Sources"` // null allows every caller, and an empty list none
	Ports      []servicePort  `json:"Ports"`
	NodePorts  bool           `json:"NodePorts"`
	Affinity   time.Duration  `json:"Affinity,omitempty"`
}

type servicePort struct {
	Protocol uint8            `json:"Protocol"`
	Port     uint16           `json:"Port"`
	Pods     []netip.AddrPort `json:"Pods"`
}

type problem struct {
	Object  string `json:"object"`
	File    string `json:"file,omitempty"`
	Line    int    `json:"line,omitempty"`
	Field   string `json:"field,omitempty"`
	Code    string `json:"code,omitempty"`
	Reason  string `json:"reason"`
	Fix     string `json:"fix,omitempty"`
	Message string `json:"message"`
	Effect  string `json:"effect,omitempty"`
}
