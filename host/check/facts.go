package check

import (
	"github.com/sallyport/sallyport/host/doctor"
	"github.com/sallyport/sallyport/host/status"
)

// FactsOfStatus returns the facts for `sallyport doctor` that follow from a status alone, without examining the host.
func FactsOfStatus(s status.Status) doctor.Host {
	h := doctor.Host{
		Program: s.Program, Name: s.Name, Node: s.Node, Version: s.Version,
		Netfilter: s.Netfilter, Priority: s.Priority, PriorityRefused: s.PriorityRefused,
		// Live: the cluster state is from the source, not from disk. NoView: there is no state from either.
		Live: s.Live, NoView: !s.Live && s.ViewAgeSeconds == nil, ApplyError: s.Apply.Error, NeverApplied: !s.Apply.Done,
	}
	for _, v := range s.VIPs {
		h.VIPs = append(h.VIPs, doctor.VIPFromStatus(v))
	}
	return h
}
