package doctor

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/status"
)

// Check checks one thing, either on each host or across all hosts.
type Check struct {
	Name string
	Host func(Host) []Finding
	All  func([]Host) []Finding
}

// Checks lists every check that `sallyport doctor` runs. Each is a function of the facts that the agents and gateways report.
var Checks = []Check{
	{Name: "applied", Host: applied},
	{Name: "view", Host: live},
	{Name: "problems", Host: ownProblems},
	{Name: "holder", All: holders},
	{Name: "impaired", Host: impaired},
	{Name: "version", All: versions},
	{Name: "clock", All: clocks},
	{Name: "priority", Host: priority},
	{Name: "replication", Host: replication},
	{Name: "mtu", Host: paths},
	{Name: "arp", Host: arp},
	{Name: "mark", Host: fwmarkReflect},
	{Name: "kube-proxy", Host: kubeProxy},
	{Name: "firewall", Host: firewall},
	{Name: "kernel", Host: kernel},
	{Name: "conntrack", Host: conntrack},
	{Name: "accounting", Host: accounting},
	{Name: "neighbours", Host: neighbours},
	{Name: "offload", Host: mergedUDP, All: podTunnels},
	{Name: "fragments", Host: fragments},
	{Name: "encryption", Host: encryption},
	{Name: "size", All: size},
	{Name: "api-load", All: apiLoad},
}

// finding returns a list of one Finding. found says what is wrong, and cure how to fix it.
func finding(s Severity, object cluster.Object, found, cure string) []Finding {
	return []Finding{{Severity: s, Object: object, Found: found, Cure: cure}}
}

// applied finds an agent or gateway whose rules are not in the kernel.
func applied(h Host) []Finding {
	switch object := (cluster.Object{Name: h.Program}); {
	case h.ApplyError != "":
		return finding(Error, object, "the rules could not be applied: "+h.ApplyError, "fix the cause in the error message; the apply is retried automatically")
	case h.Live && h.NeverApplied:
		return finding(Warning, object, "the first rules are still being applied", "run doctor again; if this persists, read the log")
	}
	return nil
}

// live finds an agent or gateway that gets no cluster state from its --source.
func live(h Host) []Finding {
	if h.Live {
		return nil
	}
	if h.NoView {
		return finding(Error, cluster.Object{Name: h.Program}, "has no cluster state yet: --source is unavailable, and no state was saved",
			"check the API server or the --source directory: no rules are installed on this host until then")
	}
	return finding(Warning, cluster.Object{Name: h.Program}, "uses its saved cluster state, because --source is unavailable", "check the API server or the --source directory")
}

// ownProblems turns the problems that the agent or gateway reports itself into findings. Their messages already include the
// fix.
func ownProblems(h Host) []Finding {
	var out []Finding
	obstacles := Obstacles(h)
	for _, p := range h.Problems {
		// Skip the problems that another check reports: a harmful host setting (Obstacles), a probed path, arp_ignore, or
		// disabled conntrack events.
		obstacle := p.Field == "" && slices.ContainsFunc(obstacles, func(o cluster.Problem) bool { return o.Object == p.Object })
		probed := slices.ContainsFunc(h.Paths, func(way Path) bool { return way.object() == p.Object })
		if obstacle || probed || isARP(p) || (p.Object == eventsObject && h.Kernel.ConntrackEventsOff) {
			continue
		}
		found := p.Message
		if p.Field != "" {
			found = p.Field + ": " + found
		}
		out = append(out, Finding{Severity: severity(p), Object: p.Object, Found: found, Reason: p.Reason})
	}
	return out
}

// onlyWarnings are the reasons of problems that a healthy system can have too. A rate limit drops packets on purpose (OverLimit).
// A node that filters pings can seem to lack a feature (Outdated), or to be unreachable (Unreached).
var onlyWarnings = []cluster.Reason{cluster.OverLimit, cluster.Outdated, cluster.Unreached}

// severity returns Error for an unreadable object, which may hide any problem. It also returns Error for a problem that affects
// traffic (Effect.Weight > 0), with two exceptions:
//   - The problem is that of one pod, namespace or Service. Its owner must fix it, and the installation is sound.
//   - Its reason is in onlyWarnings.
func severity(p cluster.Problem) Severity {
	ofTenant := p.Object.Kind == cluster.KindPod || p.Object.Kind == cluster.KindNamespace || p.Object.Kind == cluster.KindService
	if p.Reason == cluster.Unreadable || (p.Effect.Weight() > 0 && !ofTenant && !slices.Contains(onlyWarnings, p.Reason)) {
		return Error
	}
	return Warning
}

// holders finds the VIPs that have no holder, several holders, or too few gateways for a failover.
func holders(hosts []Host) []Finding {
	type tally struct {
		held                []string // the nodes whose gateways say that they hold the VIP
		voters, replicas    int      // the most gateways that any gateway reaches, and how many there should be
		ineligible          []string // "node: reason" for each gateway that is not eligible for the VIP
		holderNotAsked      bool     // a gateway names a holder that was not asked, or did not answer
		allowedNodes        string   // the nodes that may hold the VIP, as text, if --vip limits them with node=
		allowedNodeAnswered bool     // a gateway on one of those nodes has answered
	}
	seen := map[netip.Addr]tally{}
	asked := map[string]bool{} // the gateways that were asked and have answered
	for _, h := range hosts {
		asked[h.Name] = true
	}
	for _, h := range hosts {
		if h.Program != "gateway" {
			continue
		}
		for _, v := range h.VIPs {
			s := seen[v.Addr]
			if v.Held {
				s.held = append(s.held, h.Node)
			}
			s.voters, s.replicas = max(s.voters, v.Voters), v.Replicas
			s.allowedNodeAnswered = s.allowedNodeAnswered || !v.ExcludedByNode
			if v.ExcludedByNode {
				s.allowedNodes = v.Nodes
			} else if v.WhyIneligible != "" && v.WhyIneligible != status.VoteOnly {
				s.ineligible = append(s.ineligible, h.Node+": "+v.WhyIneligible)
			}
			s.holderNotAsked = s.holderNotAsked || v.Holder != "" && !asked[v.Holder]
			seen[v.Addr] = s
		}
	}
	var out []Finding
	for addr, s := range seen {
		object := cluster.KindVIP.Named(addr.String())
		// heldElsewhere is true if the gateways that answered have a quorum, and name a holder that is not one of them.
		heldElsewhere := len(s.held) == 0 && s.holderNotAsked && s.voters > s.replicas/2
		switch {
		case s.voters < s.replicas && (len(s.held) == 1 || heldElsewhere):
			out = append(out, finding(Warning, object, fmt.Sprintf("%d of %d gateways are reachable", s.voters, s.replicas), "bring the others back before another is lost")...)
		case heldElsewhere:
			// No finding. The holder is missing from hosts because only one host was asked, or because it did not answer.
		case len(s.held) == 0 && s.holderNotAsked:
			out = append(out, finding(Error, object, fmt.Sprintf("has no quorum: at most %d of %d gateways reach each other, so its holder cannot be replaced", s.voters, s.replicas),
				"check the gateways and the network between them")...)
		case len(s.held) == 0 && s.voters <= s.replicas/2:
			out = append(out, finding(Error, object, fmt.Sprintf("has no holder and no quorum: at most %d of %d gateways reach each other", s.voters, s.replicas),
				"check the gateways and the network between them")...)
		case len(s.held) == 0 && !s.allowedNodeAnswered:
			out = append(out, finding(Error, object, "has no holder, and may be held "+s.allowedNodes, "start or repair the gateways on those nodes, or let another gateway's node match its node=")...)
		case len(s.held) == 0:
			out = append(out, finding(Error, object, strings.TrimSuffix("no gateway that answers holds it: "+strings.Join(s.ineligible, "; "), ": "), "see the gateways' logs")...)
		case len(s.held) > 1:
			out = append(out, finding(Error, object, "is held on "+strings.Join(s.held, " and "), "run the command again, because a handover takes a moment; if this persists, report a bug")...)
		case len(s.ineligible) > 0:
			out = append(out, finding(Warning, object, "not every gateway is eligible to hold it: "+strings.Join(s.ineligible, "; "), "fix this before the holder fails")...)
		}
	}
	slices.SortFunc(out, func(a, b Finding) int { return strings.Compare(a.Object.Name, b.Object.Name) })
	return out
}

// impaired finds the VIPs whose holder harms their traffic. A standby's faults need no such finding: ownProblems reports them.
func impaired(h Host) (out []Finding) {
	for _, v := range h.VIPs {
		if v.Held && len(v.Impaired) > 0 {
			out = append(out, finding(Error, cluster.KindVIP.Named(v.Addr.String()), "its holder is impaired ("+strings.Join(v.Impaired, ", ")+")",
				"fix this node's other findings: the VIP moves by itself only to a gateway that is healthier and has its connections")...)
		}
	}
	return out
}

func versions(hosts []Host) []Finding {
	var all []string
	for _, h := range hosts {
		all = append(all, h.Version)
	}
	slices.Sort(all)
	if all = slices.Compact(all); len(all) < 2 {
		return nil
	}
	return finding(Warning, cluster.Object{Name: "versions"}, strings.Join(all, ", ")+" run at the same time", "finish the upgrade")
}

// maxClockSkew is how far a host's clock may be off. The election does not need synchronized clocks, but comparing logs
// does.
const maxClockSkew = 2 * time.Second

func clocks(hosts []Host) []Finding {
	var out []Finding
	for _, h := range hosts {
		if off := h.ClockAhead.Abs() - h.ClockUncertainty; off > maxClockSkew {
			out = append(out, Finding{
				Severity: Warning, Where: h.Node, Object: cluster.Object{Name: "clock"},
				Found: fmt.Sprintf("differs by %v from the clock of the host that runs doctor", h.ClockAhead.Round(time.Second)), Cure: "check the host's time synchronization (NTP): until then, " +
					"timestamps of different nodes cannot be compared",
			})
		}
	}
	return out
}

// priority finds a gateway that may miss heartbeats, because it lacks its scheduling priority or has a CPU limit.
func priority(h Host) []Finding {
	var out []Finding
	if h.PriorityRefused {
		out = finding(Warning, cluster.Object{Name: "scheduling"}, "the election runs at "+h.Priority,
			"give the gateway SYS_NICE and, for --priority realtime, a cgroup with a real-time budget: otherwise a busy host can cause needless failovers")
	}
	if n := h.Kernel.CPULimit; h.Program == "gateway" && n > 0 {
		out = append(out, Finding{Severity: Warning, Object: cluster.Object{Name: "cpu.max"}, Found: fmt.Sprintf("the gateway is limited to %.3g CPUs, and is throttled when it reaches the limit", n),
			Cure: "remove the CPU limit, because a throttled gateway loses its lease; in Kubernetes, also check the namespace for a LimitRange that sets a default limit"})
	}
	return out
}

// maxLag is how far a standby may lag behind the holder before the doctor warns.
const maxLag = time.Second

// replication finds a holder whose standbys lack its conntrack entries.
func replication(h Host) []Finding {
	var out []Finding
	for _, v := range h.VIPs {
		if !v.Held || v.Replicas < 2 {
			continue
		}
		object := cluster.KindVIP.Named(v.Addr.String())
		ready := 0
		for _, s := range v.Standbys {
			switch {
			case !s.InSync:
				out = append(out, finding(Warning, object, s.Name+" has not caught up with its connections", "wait for the snapshot; if this persists, read the standby's log")...)
			case s.Lag > maxLag:
				out = append(out, finding(Warning, object, fmt.Sprintf("%s lags by %v", s.Name, s.Lag.Round(time.Millisecond)),
					"check the load on the standby's host, and the network path to it")...)
			default:
				ready++
			}
		}
		if ready == 0 {
			out = append(out, finding(Warning, object, "no standby has its connections", "check the other gateways: if this one fails now, the connections are lost")...)
		}
	}
	return out
}

// paths evaluates an agent's probes of the network path to each VIP: its MTU, and whether anything comes back.
func paths(h Host) []Finding {
	var out []Finding
	for _, p := range h.Paths {
		object := p.object()
		switch found, cure := p.MTUTooSmall(); {
		case p.Error != "":
			out = append(out, finding(Warning, object, "could not be probed: "+p.Error, "see the agent's log")...)
		case found != "":
			out = append(out, withReason(cluster.Misconfigured, finding(Error, object, found, cure))...)
		}
		for _, f := range withReason(cluster.Unanswered, slices.Concat(noPing(p), unanswered(p))) {
			if h.Kernel.Cilium {
				f.Cure += "; " + ciliumHostFirewall
			}
			out = append(out, f)
		}
	}
	return out
}

const ciliumHostFirewall = "if Cilium's host firewall is on, a CiliumClusterwideNetworkPolicy must allow the nodes' egress to the VIP: " +
	"see docs/networks/cilium.md#host-firewall"

const noPingFound = "no ping of any size comes back"

// noPing finds a path on which neither a ping nor a TCP connection to the holder succeeds. It is dead, or both are filtered.
func noPing(p Path) []Finding {
	if p.Error != "" || p.LargestReturned > 0 || p.TCPConnected {
		return nil
	}
	severity := Error
	if p.Answered { // pods' connections get replies, so the path is only filtered
		severity = Warning
	}
	return finding(severity, p.object(), noPingFound, "check that the VIP has a holder, and that the network allows ICMP and TCP to it (--names-port, 7966 by default)")
}

// unanswered warns of a path on which none of the pods' connections was answered. The partners may be at fault, so it
// is not an error.
func unanswered(p Path) []Finding {
	if p.Unanswered == 0 {
		return nil
	}
	return finding(Warning, p.object(), fmt.Sprintf("%d recent connections from this node's pods got no reply, and none succeeded", p.Unanswered),
		"run sallyport trace POD ADDRESS:PORT to see whether they are lost in the tunnel or after the gateway; "+
			"the network must allow the tunnel's UDP port (4793 by default) in both directions, because a firewall does not see the way back as a reply")
}

// MTUTooSmall returns a description and a fix if the path MTU is too small: small packets pass, but those of the tunnel's size do
// not. It returns empty strings if the tunnel's size passes, or if no size is known to pass.
func (p Path) MTUTooSmall() (found, cure string) {
	if p.Error != "" || p.LargestReturned == 0 || p.LargestReturned >= p.Size {
		return "", ""
	}
	return fmt.Sprintf("the path MTU is too small: packets of %d bytes pass, but the tunnel needs %d", p.LargestReturned, p.Size),
		fmt.Sprintf("allow %d bytes on the whole path, or lower the MTU of %s's underlay interface: full-size packets of selected pods are lost", p.Size, p.Device)
}

// IPVS is the interface that has the addresses of Services in kube-proxy's mode ipvs.
const IPVS = "kube-ipvs0"

// IPVSAdvice is the advice for kube-proxy's mode ipvs, which DNATs a Service's address only after Sallyport's rules have run.
const IPVSAdvice = "let pods connect to the partner's own address, or run kube-proxy in nftables or iptables mode"

func ipvsFinding() []Finding {
	return finding(Warning, cluster.KindInterface.Named(IPVS),
		"shows that kube-proxy runs in IPVS mode: selected pods' connections to a partner through a Service cannot be steered, and are dropped",
		IPVSAdvice)
}

// kubeProxy finds kube-proxy's IPVS mode, and a VIP that is also a Service's address.
func kubeProxy(h Host) []Finding {
	var out []Finding
	if h.Program == "agent" && len(h.Kernel.IPVSAddrs) > 0 {
		out = ipvsFinding()
	}
	for _, v := range h.VIPs {
		if slices.Contains(h.Kernel.IPVSAddrs, v.Addr) {
			out = append(out, finding(Error, cluster.KindInterface.Named(IPVS), "kube-proxy has "+v.Addr.String()+" as an address of a Service",
				"remove it from the Service's externalIPs or loadBalancerIP, or choose another VIP")...)
		}
	}
	return out
}

// HostFirewall is the object of problems and findings about the host's own firewall.
var HostFirewall = cluster.Object{Name: "the host's firewall"}

// firewall reports what the host's own rules drop. That is only a warning if a NetworkPolicy may intend it.
func firewall(h Host) []Finding {
	var out []Finding
	for _, d := range h.Firewall {
		found, cure := d.describe()
		severity := Error
		if d.MayBePolicy {
			severity = Warning
		}
		out = append(out, finding(severity, HostFirewall, found, cure)...)
	}
	return withReason(cluster.Misconfigured, out)
}

// String returns what the firewall dropped, and how to fix that.
func (d Dropped) String() string {
	found, cure := d.describe()
	return found + ": " + cure
}

func (d Dropped) describe() (found, cure string) {
	chains := strings.Join(d.Chains, "; ")
	if chains == "" {
		chains = "rules that cannot be read"
	}
	if d.Tunnelled {
		return fmt.Sprintf("dropped %d tunnel packets in the last few minutes, in one of: %s", d.Packets, chains), fmt.Sprintf("accept UDP port %d there, before the rule that drops it", d.Port)
	}
	if d.DNSQueries {
		return fmt.Sprintf("dropped %d DNS queries of this node's pods for FQDN destinations in the last few minutes, in one of: %s", d.Packets, chains),
			fmt.Sprintf("accept UDP port %d of this node there, before the rule that drops it; an egress NetworkPolicy must allow this port as well as the cluster's DNS", d.Port)
	}
	return fmt.Sprintf("dropped %d packets from or to selected pods in the last few minutes, in one of: %s", d.Packets, chains),
		fmt.Sprintf("accept forwarded traffic from and to interface %s there, before the rule that drops it; no action is needed if a NetworkPolicy denies this traffic on purpose", d.Device)
}

// kernel finds missing nftables features. It goes by the features that were probed, not by the version: distributions backport
// features to old kernels and leave them out of new ones. The advice names Linux 5.9 because an agent rejects packets at the
// prerouting hook, which older kernels do not allow.
func kernel(h Host) []Finding {
	if len(h.Kernel.Missing) == 0 {
		return nil
	}
	return finding(Error, cluster.Object{Name: "Linux " + h.Kernel.Release}, "lacks nftables features that Sallyport needs: "+strings.Join(h.Kernel.Missing, ", "),
		"load or build the missing nf_tables modules, or upgrade to Linux 5.9 or later")
}

// conntrack finds disabled conntrack events, a (nearly) full table, and unanswered traffic of protocols without ports.
func conntrack(h Host) []Finding {
	k := h.Kernel
	var out []Finding
	if k.ConntrackEventsOff && h.Program == "gateway" {
		out = withReason(cluster.Misconfigured, finding(Error, eventsObject, eventsOff, eventsCure))
	}
	out = append(out, withReason(cluster.Unanswered, unansweredPortless(k.Unanswered))...)
	room := withReason(cluster.Misconfigured, conntrackFull(h))
	if len(room) == 0 && k.ConntrackMax > 0 && k.ConntrackCount >= k.ConntrackMax*80/100 {
		room = finding(Warning, conntrackObject, fmt.Sprintf("is nearly full: %d of %d", k.ConntrackCount, k.ConntrackMax), conntrackCure)
	}
	return append(out, room...)
}

func unansweredPortless(flows []Portless) (out []Finding) {
	for _, f := range flows {
		out = append(out, finding(Warning, cluster.KindPod.Named("address "+f.Pod.String()), fmt.Sprintf("sends %s to %s through a VIP, and gets no reply", f.Protocol, f.To),
			"this protocol has no ports, so only one pod per VIP can use it with a partner: give other pods a route with another VIP; otherwise check the partner")...)
	}
	return out
}

// accounting finds audited routes on a host where conntrack counts no packets and bytes.
func accounting(h Host) []Finding {
	if !h.Kernel.ConntrackAcctOff || len(h.Audits) == 0 {
		return nil
	}
	return finding(Warning, cluster.KindSysctl.Named("net.netfilter.nf_conntrack_acct"), "is 0, so the audit records of "+strings.Join(h.Audits, ", ")+" have no packet and byte counts",
		"set it to 1 on this node, in /etc/sysctl.d or with a privileged DaemonSet; this affects new connections only")
}
