package doctor

import (
	"fmt"
	"slices"

	"github.com/sallyport/sallyport/cluster"
)

// Obstacles runs the checks for settings that break traffic on a host, and returns their findings as problems. The status of
// the host's agent or gateway then says the same as doctor.
func Obstacles(h Host) []cluster.Problem {
	var problems []cluster.Problem
	for _, f := range slices.Concat(fwmarkReflect(h), conntrackFull(h)) {
		p := cluster.Problem{Object: f.Object, Reason: cluster.Misconfigured, Effect: cluster.Drop, Message: f.Found + ": " + f.Cure}
		if f.Object == conntrackObject {
			p.Harm = cluster.Conntrack.OfAll() // on a gateway, the election counts it as a fault for all VIPs
		}
		problems = append(problems, p)
	}
	return problems
}

// MTUProblems returns a problem for each path whose MTU is too small for the tunnel.
func MTUProblems(paths []Path) (problems []cluster.Problem) {
	for _, p := range paths {
		if found, cure := p.MTUTooSmall(); found != "" {
			problems = append(problems, cluster.Problem{Object: p.object(), Reason: cluster.Misconfigured, Effect: cluster.Drop, Message: found + ": " + cure})
		}
	}
	return problems
}

// Notes returns the warnings that an agent's status shows as notes instead of problems, because its host may not be at fault.
// ipvs says that kube-proxy runs in IPVS mode. paths are the results of probing the VIPs. portless is the pods' unanswered
// traffic in protocols without ports.
func Notes(ipvs bool, paths []Path, portless []Portless) (notes []cluster.Problem) {
	note := func(reason cluster.Reason, effect cluster.Effect, found []Finding) {
		for _, f := range found {
			notes = append(notes, cluster.Problem{Object: f.Object, Reason: reason, Effect: effect, Message: f.Found + ": " + f.Cure})
		}
	}
	if ipvs {
		note(cluster.Misconfigured, cluster.NoEffect, ipvsFinding())
	}
	for _, p := range paths {
		note(cluster.Unanswered, cluster.Drop, slices.Concat(noPing(p), unanswered(p)))
	}
	note(cluster.Unanswered, cluster.Drop, unansweredPortless(portless))
	return notes
}

func (p Path) object() cluster.Object { return cluster.Object{Name: "way to " + p.To.String()} }

// fwmarkReflect finds the setting that keeps "fragmentation needed" from pods. The ICMP error inherits the mark of a
// packet that was on its way into the tunnel, and so goes into the tunnel too.
func fwmarkReflect(h Host) []Finding {
	if h.Program != "agent" {
		return nil
	}
	var out []Finding
	for name, is := range map[string]bool{"ipv4": h.Kernel.FwmarkReflect, "ipv6": h.Kernel.FwmarkReflect6} {
		if is && slices.ContainsFunc(h.VIPs, func(v VIP) bool { return v.Addr.Is6() == (name == "ipv6") }) {
			out = append(out, finding(Error, cluster.KindSysctl.Named("net."+name+".fwmark_reflect"),
				"is 1, so selected pods do not receive ICMP fragmentation needed errors, and their oversized packets are lost", "set it to 0, the kernel's default, on this node")...)
		}
	}
	return withReason(cluster.Misconfigured, out)
}

var conntrackObject = cluster.Object{Name: "connection tracking"}

const conntrackCure = "raise net.netfilter.nf_conntrack_max: a full conntrack table drops all new connections on the host"

// conntrackFull finds a conntrack table that is at least 95% full.
func conntrackFull(h Host) []Finding {
	if k := h.Kernel; k.ConntrackMax > 0 && k.ConntrackCount >= k.ConntrackMax*95/100 {
		return finding(Error, conntrackObject, fmt.Sprintf("is full: %d of %d", k.ConntrackCount, k.ConntrackMax), conntrackCure)
	}
	return nil
}

var eventsObject = cluster.KindSysctl.Named("net.netfilter.nf_conntrack_events")

const (
	eventsOff  = "is 0, so new connections on this gateway are neither replicated nor audited"
	eventsCure = "set it to 1 on this node; this affects new connections only"
)

// EventsOff returns the problem of a gateway whose kernel sends no conntrack events.
func EventsOff() cluster.Problem {
	return cluster.Problem{Object: eventsObject, Reason: cluster.Misconfigured, Message: eventsOff + ": " + eventsCure}
}
