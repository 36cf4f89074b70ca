package main

import (
	"context"
	"slices"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/status"
	"github.com/sallyport/sallyport/host/status/summary"
)

// withAgentProblems adds to a gateway's status what is wrong with the agent of its host, which listens at addr. Only that agent
// sees whether the traffic of the host's pods is dropped, or bypasses the VIP.
func withAgentProblems(ctx context.Context, s status.Status, addr string) status.Status {
	object := cluster.Object{Name: "agent on " + s.Node}
	_, agent, err := fetchStatus(ctx, addr)
	if err != nil {
		if slices.ContainsFunc(s.Pods, func(p status.Pod) bool { return p.Node == s.Node }) {
			s.Problems = append(s.Problems, cluster.LocalAgentSilent.On(object,
				"does not answer at "+addr+", although this host has selected pods: restart it, or pass --http if it listens elsewhere"))
		}
		return s
	}
	for _, p := range summary.Findings(agent) {
		p.Object = object
		s.Problems = append(s.Problems, p)
	}
	s.Problems = appendNew(s.Problems, agent.Problems)
	s.Notes = appendNew(s.Notes, agent.Notes)
	return s
}

// appendNew appends the problems that are not in known yet. Agent and gateway both report some, such as a fault in the
// manifests.
func appendNew(known, more []cluster.Problem) []cluster.Problem {
	seen := map[string]bool{}
	for _, p := range known {
		seen[p.String()] = true
	}
	return append(known, slices.DeleteFunc(more, func(p cluster.Problem) bool { return seen[p.String()] })...)
}
