package server

import (
	"maps"
	"sync"
	"time"

	"github.com/sallyport/sallyport/cluster"
)

// A forward is a listener with a fixed target. It refuses pods whose namespace the EgressRoute does not permit, and can tell
// them only by a TCP reset. This file reports those namespaces as problems, so that an operator sees the reason.

// deniedReportedFor is how long a refused namespace stays a problem after its last attempt.
const deniedReportedFor = 10 * time.Minute

// deniedNamespaces has the time of the last refusal of each namespace.
type deniedNamespaces struct {
	mu   sync.Mutex
	last map[string]time.Time
}

func (e *deniedNamespaces) note(namespace string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.last == nil {
		e.last = map[string]time.Time{}
	}
	e.last[namespace] = time.Now()
}

// Problems reports the namespaces whose pods were recently refused at a forward, and would still be.
func (s *Server) Problems() (problems []cluster.Problem) {
	allowed, err := s.cfg.Allowed()
	if err != nil {
		return nil
	}
	s.denied.mu.Lock()
	defer s.denied.mu.Unlock()
	maps.DeleteFunc(s.denied.last, func(_ string, at time.Time) bool { return time.Since(at) > deniedReportedFor })
	// DeniedPods maps each pod's address to its namespace, so a namespace can repeat. SortProblems removes the duplicates.
	for _, namespace := range allowed.DeniedPods {
		if _, tried := s.denied.last[namespace]; tried {
			problems = append(problems, cluster.ProxyRefusesNamespace.OnField(cluster.KindRoute.Named(allowed.Route),
				"spec.namespaceSelector",
				"a proxy's forward refuses the pods of namespace "+namespace+": permit that namespace, or stop its calls"))
		}
	}
	return cluster.SortProblems(problems)
}
