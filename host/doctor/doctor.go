package doctor

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/sallyport/sallyport/cluster"
)

// Severity of a Finding.
type Severity = cluster.Severity

// Severities.
const (
	Error   = cluster.Error
	Warning = cluster.Warning
	Info    = cluster.Info
)

// Finding is a problem in the form that `sallyport doctor` prints.
type Finding struct {
	Check    string         `json:"check"`
	Code     cluster.Code   `json:"code,omitempty"`
	Severity Severity       `json:"severity"`
	Where    string         `json:"where,omitempty"` // node, "" for all
	Object   cluster.Object `json:"object,omitzero"`
	Found    string         `json:"found"`            // what is wrong
	Cure     string         `json:"cure,omitempty"`   // how to fix it
	Reason   cluster.Reason `json:"reason,omitempty"` // set if `sallyport status` reports the same, with this reason
}

// Host is what one agent or gateway reports about the machine that it runs on.
type Host struct {
	Program         string            `json:"program"`        // "agent" or "gateway"
	Name            string            `json:"name,omitempty"` // the gateway's name; "" for an agent
	Node            string            `json:"node"`
	Outside         bool              `json:"outside,omitempty"` // the gateway's host has no Node, and needs no agent
	Version         string            `json:"version"`
	Netfilter       string            `json:"netfilter"`           // the backend of the rules: nftables
	Priority        string            `json:"priority,omitempty"`  // a gateway's CPU scheduling priority
	PriorityRefused bool              `json:"unraised,omitempty"`  // the gateway did not get the priority that it asked for
	NoView          bool              `json:"viewless,omitempty"`  // it has no cluster state (view) yet, not even a saved one
	Live            bool              `json:"live"`                // false while the view is the one saved by an earlier run
	ApplyError      string            `json:"apply,omitempty"`     // why the view is not in the kernel
	NeverApplied    bool              `json:"unapplied,omitempty"` // no view has been applied since the start
	Problems        []cluster.Problem `json:"problems"`
	VIPs            []VIP             `json:"vips"`
	Kernel          Kernel            `json:"kernel"`
	Paths           []Path            `json:"paths,omitempty"`    // the results of an agent's pings to the VIPs
	Firewall        []Dropped         `json:"firewall,omitempty"` // packets that other software's rules have dropped
	Audits          []string          `json:"audits,omitempty"`   // a gateway's routes whose connections are recorded
	Size            Size              `json:"size,omitzero"`      // how many nodes, pods and routes the cluster has
	Now             time.Time         `json:"now"`

	// ClockAhead is how far the host's clock is ahead of the caller's, give or take ClockUncertainty. The caller fills in both.
	ClockAhead       time.Duration `json:"aheadNanoseconds"`
	ClockUncertainty time.Duration `json:"doubtNanoseconds"`
}

// Kernel has the settings, limits and state of a host's kernel.
type Kernel struct {
	Release        string `json:"release"`
	ConntrackCount int    `json:"connections"` // nf_conntrack_count
	ConntrackMax   int    `json:"room"`        // nf_conntrack_max; 0: not known
	// CPULimit is the CPU limit of the agent or gateway, in CPUs; 0: no limit.
	CPULimit float64 `json:"processors,omitempty"`
	// ConntrackAcctOff is true if conntrack counts no packets and bytes (nf_conntrack_acct=0).
	ConntrackAcctOff bool `json:"uncounted,omitempty"`
	// ConntrackEventsOff is true if conntrack sends no events (nf_conntrack_events=0).
	ConntrackEventsOff bool `json:"unheard,omitempty"`
	// FwmarkReflect is true if the kernel's own replies, such as ICMP errors, carry the mark of the packet that they answer
	// (fwmark_reflect=1).
	FwmarkReflect bool `json:"reflected,omitempty"`
	// FwmarkReflect6 is the same for IPv6.
	FwmarkReflect6 bool `json:"reflected6,omitempty"`
	// Missing lists the features that the rules need and that a probe found the kernel to lack.
	Missing []string `json:"missing,omitempty"`
	// ARPIgnore is the effective arp_ignore of each interface.
	ARPIgnore map[string]int `json:"arpIgnore,omitempty"`
	// IPVSAddrs are the addresses of kube-proxy's own interface, kube-ipvs0.
	IPVSAddrs []netip.Addr `json:"bound,omitempty"`
	// Unanswered is the traffic of the node's selected pods, in protocols without ports, that gets no reply.
	Unanswered []Portless `json:"unanswered,omitempty"`
	// Neighbours has a gateway's neighbour tables.
	Neighbours []Neighbours `json:"neighbours,omitempty"`
	// Cilium is true if the node has Cilium, whose host firewall Sallyport cannot see.
	Cilium bool `json:"cilium,omitempty"`
	// MergesUDP has, for a gateway's interfaces, the features by which GRO merges forwarded UDP.
	MergesUDP map[string][]string `json:"mergesUDP,omitempty"`
	// TunnellingPods lists the node's pods that send VXLAN or Geneve through a VIP.
	TunnellingPods []netip.Addr `json:"tunnelling,omitempty"`
	// Refragments is true if the node has br_netfilter on, and has had to fragment IPv6 datagrams for the tunnel.
	Refragments bool `json:"refragments,omitempty"`
	// BypassedWireGuard is a CNI's WireGuard device on a node whose tunnel packets are not encrypted.
	BypassedWireGuard string `json:"bypassedWireGuard,omitempty"`
}

// Portless is a pod's traffic of a protocol that has no ports.
type Portless struct {
	Pod      netip.Addr `json:"pod"`
	To       netip.Addr `json:"to"`
	Protocol string     `json:"protocol"`
}

// Dropped counts the packets of the last minutes that Sallyport's rules let through and other rules on the same host
// dropped.
type Dropped struct {
	Packets uint64 `json:"packets"`
	// Tunnelled is true for the tunnel's outer packets, as opposed to those between pods and partners.
	Tunnelled bool `json:"tunnelled,omitempty"`
	// MayBePolicy is true if a NetworkPolicy that denies a pod on purpose would cause the same drops.
	MayBePolicy bool `json:"mayBePolicy,omitempty"`
	// DNSQueries is true for pods' DNS queries for FQDN destinations, which the node's agent answers.
	DNSQueries bool     `json:"questions,omitempty"`
	Device     string   `json:"device"`
	Port       uint16   `json:"port"`
	Chains     []string `json:"chains,omitempty"` // that may have dropped them
}

// Path is the result of an agent's pings to a VIP. They find out whether the tunnel's largest packets get there and back.
type Path struct {
	To              netip.Addr `json:"to"`
	Device          string     `json:"device"`
	Size            int        `json:"size"`    // the largest outer packet that the tunnel sends
	LargestReturned int        `json:"largest"` // the largest ping that came back; 0: none
	Error           string     `json:"error,omitempty"`
	// TCPConnected is true if no ping came back, but the holder has accepted a TCP connection.
	TCPConnected bool `json:"reached,omitempty"`
	// Answered is true if a connection of the node's pods through the VIP has recently had replies.
	Answered bool `json:"answered,omitempty"`
	// Unanswered is how many connections the node's pods have recently tried through the VIP. It is 0 if any was answered.
	Unanswered int `json:"unanswered,omitempty"`
}

// Silent is an agent or gateway that did not respond.
type Silent struct {
	Program string `json:"program"`
	Where   string `json:"where"`
	Why     string `json:"why"`
}

// Report is the result of Examine.
type Report struct {
	Findings []Finding `json:"findings"`
	Hosts    int       `json:"hosts"` // programs that answered
	Silent   []Silent  `json:"silent"`
	// Facts are what the checks were run on. A bug report needs them most when no check has found anything.
	Facts []Host `json:"facts,omitempty"`
}

// Located is a problem, with the node that has it. Where is "" for a problem of the cluster.
type Located struct {
	cluster.Problem
	Where string
}

// Problems returns what the checks find, and the problems that the hosts report themselves.
func Problems(hosts []Host) (all []Located) {
	for _, check := range clusterChecks {
		for _, p := range check(hosts) {
			all = append(all, Located{Problem: p})
		}
	}
	for _, h := range hosts {
		for _, p := range problemsOf(h) {
			found := Located{Problem: p}
			if !clusterWide(p.Object) {
				found.Where = h.Node
			}
			all = append(all, found)
		}
	}
	return all
}

// problemsOf runs the checks of one host. A result replaces the host's own report of the same kind and object.
func problemsOf(h Host) (found []cluster.Problem) {
	for _, check := range hostChecks {
		found = append(found, check(h)...)
	}
	reported := slices.DeleteFunc(slices.Clone(h.Problems), func(own cluster.Problem) bool {
		return slices.ContainsFunc(found, func(p cluster.Problem) bool { return p.Code == own.Code && p.Object == own.Object })
	})
	return append(found, reported...)
}

// clusterWide reports whether all hosts see the object alike.
func clusterWide(o cluster.Object) bool {
	switch o.Kind {
	case cluster.KindRoute, cluster.KindPod, cluster.KindNamespace, cluster.KindNode:
		return true
	}
	return false
}

// OwnProblems is the check under which the problems are listed whose kind names none.
const OwnProblems = "problems"

// Finding returns the problem as doctor prints it.
func (p Located) Finding() Finding {
	kind, _ := p.Code.Kind()
	f := Finding{
		Check: cmp.Or(kind.Check, OwnProblems), Code: p.Code, Severity: p.Severity(), Where: p.Where,
		Object: p.Object, Found: p.Found(), Cure: p.Fix,
	}
	if p.Field != "" {
		f.Found = p.Field + ": " + f.Found
	}
	if string(p.Reason) != f.Check {
		f.Reason = p.Reason
	}
	return f
}

// Examine runs every check. A finding that several programs share, about a host or the cluster, appears once.
func Examine(hosts []Host, silent []Silent) Report {
	r := Report{Hosts: len(hosts), Findings: []Finding{}, Silent: append([]Silent{}, silent...), Facts: hosts}
	for _, p := range Problems(hosts) {
		r.Findings = append(r.Findings, p.Finding())
	}
	slices.SortStableFunc(r.Findings, func(a, b Finding) int {
		return cmp.Or(a.Severity.Compare(b.Severity), strings.Compare(a.Where, b.Where),
			strings.Compare(a.Object.String(), b.Object.String()), strings.Compare(a.Check, b.Check),
			strings.Compare(a.Found, b.Found), strings.Compare(a.Cure, b.Cure), cmp.Compare(a.Reason, b.Reason))
	})
	r.Findings = slices.Compact(r.Findings)
	return r
}

// Page is the page of the documentation that has an entry for each check.
const Page = "docs/troubleshooting.md"

// Entry returns the link to the finding's entry on Page.
func (f Finding) Entry() string { return Page + "#doctor-" + f.Check }

// Errors reports whether any finding has the severity Error.
func (r Report) Errors() bool {
	return slices.ContainsFunc(r.Findings, func(f Finding) bool { return f.Severity == Error })
}

// RootFindings returns the findings without those that only follow from another: a VIP without a holder answers no ping.
func (r Report) RootFindings() []Finding {
	unheld := map[cluster.Object]bool{}
	for _, f := range r.Findings {
		if vip, err := netip.ParseAddr(f.Object.Name); err == nil && f.Check == cluster.VIPUnheld.Check && f.Severity == Error {
			unheld[Path{To: vip}.object()] = true
		}
	}
	return slices.DeleteFunc(slices.Clone(r.Findings), func(f Finding) bool {
		return unheld[f.Object] && (f.Code == cluster.VIPUnreachable.Code || f.Code == cluster.VIPFiltered.Code)
	})
}
