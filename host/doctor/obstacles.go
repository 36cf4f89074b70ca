package doctor

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
)

// Obstacles runs the checks for settings that break traffic on a host, so that its status says the same as doctor.
func Obstacles(h Host) []cluster.Problem { return slices.Concat(fwmarkReflect(h), conntrackFull(h)) }

// MTUProblems returns a problem for each path whose MTU is too small for the tunnel.
func MTUProblems(paths []Path) (problems []cluster.Problem) {
	for _, p := range paths {
		if found, cure := p.MTUTooSmall(); found != "" {
			problems = append(problems, cluster.PathMTUSmall.On(p.object(), found).WithFix(cure))
		}
	}
	return problems
}

// Notes returns the warnings that an agent's status shows as notes instead of problems, because its host may not be at fault.
// ipvs says that kube-proxy runs in IPVS mode. paths are the results of probing the VIPs. portless is the pods' unanswered
// traffic in protocols without ports.
func Notes(ipvs bool, paths []Path, portless []Portless) (notes []cluster.Problem) {
	if ipvs {
		notes = append(notes, ipvsProblem())
	}
	for _, p := range paths {
		notes = append(notes, p.silences()...)
	}
	return append(notes, unansweredPortless(portless)...)
}

func (p Path) object() cluster.Object { return cluster.Object{Name: "way to " + p.To.String()} }

// fwmarkReflect finds the setting that keeps "fragmentation needed" from pods. The ICMP error inherits the mark of a
// packet that was on its way into the tunnel, and so goes into the tunnel too.
func fwmarkReflect(h Host) []cluster.Problem {
	if h.Program != "agent" {
		return nil
	}
	var out []cluster.Problem
	for name, is := range map[string]bool{"ipv4": h.Kernel.FwmarkReflect, "ipv6": h.Kernel.FwmarkReflect6} {
		if is && slices.ContainsFunc(h.VIPs, func(v VIP) bool { return v.Addr.Is6() == (name == "ipv6") }) {
			out = append(out, cluster.FwmarkReflected.Advise(cluster.KindSysctl.Named("net."+name+".fwmark_reflect"),
				"is 1, so selected pods do not receive ICMP fragmentation needed errors, and their oversized packets are lost"))
		}
	}
	return out
}

var conntrackObject = cluster.Object{Name: "connection tracking"}

// conntrackFull finds a conntrack table that is at least 95% full.
func conntrackFull(h Host) []cluster.Problem {
	if k := h.Kernel; k.ConntrackMax > 0 && k.ConntrackCount >= k.ConntrackMax*95/100 {
		return []cluster.Problem{cluster.ConntrackFull.Advise(conntrackObject,
			fmt.Sprintf("is full: %d of %d", k.ConntrackCount, k.ConntrackMax))}
	}
	return nil
}

// EventsOff returns the problem of a gateway whose kernel sends no conntrack events.
func EventsOff() cluster.Problem {
	return cluster.ConntrackEventsOff.Advise(cluster.KindSysctl.Named("net.netfilter.nf_conntrack_events"),
		"is 0, so new connections on this gateway are neither replicated nor audited")
}

// ARPIgnored returns the problem of a value of arp_ignore, such as "is 8", that keeps a gateway from answering for the VIP.
func ARPIgnored(sysctl, value string, vip netip.Addr) cluster.Problem {
	found := fmt.Sprintf("%s, so the kernel does not answer ARP requests for %s", value, vip)
	return cluster.ARPIgnored.Advise(cluster.KindSysctl.Named(sysctl), found).Harming(vip)
}
