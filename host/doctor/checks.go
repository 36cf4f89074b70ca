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

// The checks of `sallyport doctor` are functions of the facts that the agents and gateways report.
var (
	hostChecks = []func(Host) []cluster.Problem{
		applied, live, impaired, clock, priority, replication, paths, fwmarkReflect, kubeProxy, firewall, kernel, conntrack,
		accounting, neighbours, mergedUDP, fragments, encryption,
	}
	clusterChecks = []func([]Host) []cluster.Problem{holders, versions, podTunnels, size, apiLoad}
)

// applied finds an agent or gateway whose rules are not in the kernel.
func applied(h Host) []cluster.Problem {
	switch object := (cluster.Object{Name: h.Program}); {
	case h.ApplyError != "":
		return []cluster.Problem{cluster.ApplyFails.Advise(object, "the rules could not be applied: "+h.ApplyError)}
	case h.Live && h.NeverApplied:
		return []cluster.Problem{cluster.NeverApplied.Advise(object, "the first rules are still being applied")}
	}
	return nil
}

// live finds an agent or gateway that gets no cluster state from its --source.
func live(h Host) []cluster.Problem {
	if h.Live {
		return nil
	}
	if h.NoView {
		return []cluster.Problem{cluster.NoView.Advise(cluster.Object{Name: h.Program},
			"has no cluster state yet: --source is unavailable, and no state was saved")}
	}
	return []cluster.Problem{cluster.SavedView.Advise(cluster.Object{Name: h.Program},
		"uses its saved cluster state, because --source is unavailable")}
}

// holders finds the VIPs that have no holder, several holders, or too few gateways for a failover.
func holders(hosts []Host) []cluster.Problem {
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
	var out []cluster.Problem
	for addr, s := range seen {
		object := cluster.KindVIP.Named(addr.String())
		// heldElsewhere is true if the gateways that answered have a quorum, and name a holder that is not one of them.
		heldElsewhere := len(s.held) == 0 && s.holderNotAsked && status.IsQuorum(s.voters, s.replicas)
		switch {
		case s.voters < s.replicas && (len(s.held) == 1 || heldElsewhere):
			out = append(out, cluster.GatewaysMissing.Advise(object,
				fmt.Sprintf("%d of %d gateways are reachable", s.voters, s.replicas)))
		case heldElsewhere:
			// No finding. The holder is missing from hosts because only one host was asked, or because it did not answer.
		case len(s.held) == 0 && s.holderNotAsked:
			out = append(out, cluster.NoQuorum.Advise(object,
				fmt.Sprintf("has no quorum: at most %d of %d gateways reach each other, so its holder cannot be replaced", s.voters,
					s.replicas)))
		case len(s.held) == 0 && !status.IsQuorum(s.voters, s.replicas):
			out = append(out, cluster.NoQuorum.Advise(object,
				fmt.Sprintf("has no holder and no quorum: at most %d of %d gateways reach each other", s.voters, s.replicas)))
		case len(s.held) == 0 && !s.allowedNodeAnswered:
			out = append(out, cluster.NoAllowedGateway.Advise(object, "has no holder, and may be held "+s.allowedNodes))
		case len(s.held) == 0:
			out = append(out, cluster.VIPUnheld.Advise(object,
				strings.TrimSuffix("no gateway that answers holds it: "+strings.Join(s.ineligible, "; "), ": ")))
		case len(s.held) > 1:
			out = append(out, cluster.TwoHolders.Advise(object, "is held on "+strings.Join(s.held, " and ")))
		case len(s.ineligible) > 0:
			out = append(out, cluster.GatewayIneligible.Advise(object,
				"not every gateway is eligible to hold it: "+strings.Join(s.ineligible, "; ")))
		}
	}
	return cluster.SortProblems(out)
}

// impaired finds the VIPs whose holder harms their traffic. A standby's faults need no such finding: it reports them itself.
func impaired(h Host) (out []cluster.Problem) {
	for _, v := range h.VIPs {
		if v.Held && len(v.Impaired) > 0 {
			out = append(out, cluster.HolderImpaired.Advise(cluster.KindVIP.Named(v.Addr.String()),
				"its holder is impaired ("+strings.Join(v.Impaired, ", ")+")"))
		}
	}
	return out
}

func versions(hosts []Host) []cluster.Problem {
	var all []string
	for _, h := range hosts {
		all = append(all, h.Version)
	}
	slices.Sort(all)
	if all = slices.Compact(all); len(all) < 2 {
		return nil
	}
	return []cluster.Problem{cluster.VersionsDiffer.Advise(cluster.Object{Name: "versions"},
		strings.Join(all, ", ")+" run at the same time")}
}

// maxClockSkew is how far a host's clock may be off. The election does not need synchronized clocks, but comparing logs
// does.
const maxClockSkew = 2 * time.Second

func clock(h Host) []cluster.Problem {
	if h.ClockAhead.Abs()-h.ClockUncertainty <= maxClockSkew {
		return nil
	}
	return []cluster.Problem{cluster.ClockDiffers.Advise(cluster.Object{Name: "clock"},
		fmt.Sprintf("differs by %v from the clock of the host that runs doctor", h.ClockAhead.Round(time.Second)))}
}

// priority finds a gateway that may miss heartbeats, because it lacks its scheduling priority or has a CPU limit.
func priority(h Host) []cluster.Problem {
	var out []cluster.Problem
	if h.PriorityRefused {
		out = []cluster.Problem{cluster.PriorityRefused.Advise(cluster.Object{Name: "scheduling"},
			"the election runs at "+h.Priority)}
	}
	if n := h.Kernel.CPULimit; h.Program == "gateway" && n > 0 {
		out = append(out, cluster.CPULimited.Advise(cluster.Object{Name: "cpu.max"},
			fmt.Sprintf("the gateway is limited to %.3g CPUs, and is throttled when it reaches the limit", n)))
	}
	return out
}

// maxLag is how far a standby may lag behind the holder before the doctor warns.
const maxLag = time.Second

// replication finds a holder whose standbys lack its conntrack entries.
func replication(h Host) []cluster.Problem {
	var out []cluster.Problem
	for _, v := range h.VIPs {
		if !v.Held || v.Replicas < 2 {
			continue
		}
		object := cluster.KindVIP.Named(v.Addr.String())
		ready := 0
		for _, s := range v.Standbys {
			switch {
			case !s.InSync:
				out = append(out, cluster.StandbyNotInSync.Advise(object, s.Name+" has not caught up with its connections"))
			case s.Lag > maxLag:
				out = append(out, cluster.StandbyLags.Advise(object,
					fmt.Sprintf("%s lags by %v", s.Name, s.Lag.Round(time.Millisecond))))
			default:
				ready++
			}
		}
		if ready == 0 {
			out = append(out, cluster.NoStandby.Advise(object, "no standby has its connections"))
		}
	}
	return out
}

// paths evaluates an agent's probes of the network path to each VIP: its MTU, and whether anything comes back.
func paths(h Host) []cluster.Problem {
	out := MTUProblems(h.Paths)
	for _, p := range h.Paths {
		if p.Error != "" {
			out = append(out, cluster.PathNotProbed.Advise(p.object(), "could not be probed: "+p.Error))
		}
		for _, silence := range p.silences() {
			if h.Kernel.Cilium {
				silence.Message += "; " + ciliumHostFirewall
				silence.Fix += "; " + ciliumHostFirewall
			}
			out = append(out, silence)
		}
	}
	return out
}

const ciliumHostFirewall = "if Cilium's host firewall is on, a CiliumClusterwideNetworkPolicy must allow the nodes' egress to the VIP: " +
	"see docs/networks/cilium.md#host-firewall"

// silences finds a path on which neither a ping nor a TCP connection to the holder succeeds, and one on which none of the pods'
// connections was answered.
func (p Path) silences() (out []cluster.Problem) {
	if p.Error == "" && p.LargestReturned == 0 && !p.TCPConnected {
		const found = "no ping of any size comes back"
		if p.Answered {
			out = append(out, cluster.VIPFiltered.Advise(p.object(), found))
		} else {
			out = append(out, cluster.VIPUnreachable.Advise(p.object(), found))
		}
	}
	if p.Unanswered > 0 {
		found := fmt.Sprintf("%d recent connections from this node's pods got no reply, and none succeeded", p.Unanswered)
		out = append(out, cluster.NodeGetsNoReplies.On(p.object(), found).WithFix(cluster.NodeGetsNoReplies.Fix+
			"; the network must allow the tunnel's UDP port (4793 by default) in both directions, "+
			"because a firewall does not see the way back as a reply"))
	}
	return out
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

func ipvsProblem() cluster.Problem {
	return cluster.KubeProxyIPVS.Advise(cluster.KindInterface.Named(IPVS), "shows that kube-proxy runs in IPVS mode: "+
		"selected pods' connections to a partner through a Service cannot be steered, and are dropped")
}

// kubeProxy finds kube-proxy's IPVS mode, and a VIP that is also a Service's address.
func kubeProxy(h Host) []cluster.Problem {
	var out []cluster.Problem
	if h.Program == "agent" && len(h.Kernel.IPVSAddrs) > 0 {
		out = append(out, ipvsProblem())
	}
	for _, v := range h.VIPs {
		if slices.Contains(h.Kernel.IPVSAddrs, v.Addr) {
			out = append(out, cluster.VIPIsServiceAddress.Advise(cluster.KindInterface.Named(IPVS),
				"kube-proxy has "+v.Addr.String()+" as an address of a Service"))
		}
	}
	return out
}

// HostFirewall is the object of problems and findings about the host's own firewall.
var HostFirewall = cluster.Object{Name: "the host's firewall"}

// firewall reports what the host's own rules drop.
func firewall(h Host) (out []cluster.Problem) {
	for _, d := range h.Firewall {
		kind := cluster.FirewallDrops
		if d.MayBePolicy {
			kind = cluster.FirewallOrPolicyDrops
		}
		found, cure := d.describe()
		out = append(out, kind.On(HostFirewall, found).WithFix(cure))
	}
	return out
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
		drops := fmt.Sprintf("dropped %d tunnel packets in the last few minutes, in one of: %s", d.Packets, chains)
		return drops, fmt.Sprintf("accept UDP port %d there, before the rule that drops it", d.Port)
	}
	if d.DNSQueries {
		return fmt.Sprintf("dropped %d DNS queries of this node's pods for FQDN destinations in the last few minutes, in one of: %s",
				d.Packets, chains),
			fmt.Sprintf("accept UDP port %d of this node there, before the rule that drops it; an egress NetworkPolicy must allow this port as well as the cluster's DNS", d.Port)
	}
	return fmt.Sprintf("dropped %d packets from or to selected pods in the last few minutes, in one of: %s", d.Packets, chains),
		fmt.Sprintf("accept forwarded traffic from and to interface %s there, before the rule that drops it; no action is needed if a NetworkPolicy denies this traffic on purpose", d.Device)
}

// kernel finds missing nftables features. It goes by the features that were probed, not by the version: distributions backport
// features to old kernels and leave them out of new ones. The advice names Linux 5.9 because an agent rejects packets at the
// prerouting hook, which older kernels do not allow.
func kernel(h Host) []cluster.Problem {
	if len(h.Kernel.Missing) == 0 {
		return nil
	}
	return []cluster.Problem{cluster.KernelLacksFeatures.Advise(cluster.Object{Name: "Linux " + h.Kernel.Release},
		"lacks nftables features that Sallyport needs: "+strings.Join(h.Kernel.Missing, ", "))}
}

// conntrack finds disabled conntrack events, a (nearly) full table, and unanswered traffic of protocols without ports.
func conntrack(h Host) []cluster.Problem {
	k := h.Kernel
	out := conntrackFull(h)
	if len(out) == 0 && k.ConntrackMax > 0 && k.ConntrackCount >= k.ConntrackMax*80/100 {
		out = append(out, cluster.ConntrackNearlyFull.Advise(conntrackObject,
			fmt.Sprintf("is nearly full: %d of %d", k.ConntrackCount, k.ConntrackMax)))
	}
	if k.ConntrackEventsOff && h.Program == "gateway" {
		out = append(out, EventsOff())
	}
	return append(out, unansweredPortless(k.Unanswered)...)
}

func unansweredPortless(flows []Portless) (out []cluster.Problem) {
	for _, f := range flows {
		out = append(out, cluster.PortlessUnanswered.Advise(cluster.KindPod.Named("address "+f.Pod.String()),
			fmt.Sprintf("sends %s to %s through a VIP, and gets no reply", f.Protocol, f.To)))
	}
	return out
}

// accounting finds audited routes on a host where conntrack counts no packets and bytes.
func accounting(h Host) []cluster.Problem {
	if !h.Kernel.ConntrackAcctOff || len(h.Audits) == 0 {
		return nil
	}
	return []cluster.Problem{cluster.AccountingOff.Advise(cluster.KindSysctl.Named("net.netfilter.nf_conntrack_acct"),
		"is 0, so the audit records of "+strings.Join(h.Audits, ", ")+" have no packet and byte counts")}
}
