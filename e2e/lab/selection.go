package lab

import (
	"maps"
	"net/netip"
	"strings"
	"sync"
)

// selection is the addresses that a route may have selected at some time. It errs on the side of too many, so that it
// needs none of the product's logic.
type selection struct {
	mu        sync.Mutex
	annotated map[netip.Addr]bool
	anyPod    bool
}

func (s *selection) notePod(p PodManifest) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.annotated == nil {
		s.annotated = map[netip.Addr]bool{}
	}
	if p.Annotations[RoutesAnnotation] != "" {
		s.annotated[p.Addr] = true
	}
}

// noteFile looks for a pod selector, or for an annotation that is not a pod's own.
func (s *selection) noteFile(file, text string) {
	single := strings.HasPrefix(file, "pod-") || strings.HasPrefix(file, "service-")
	if !single && (strings.Contains(text, "podSelector") || strings.Contains(text, RoutesAnnotation)) {
		s.includeAll()
	}
}

func (s *selection) includeAll() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.anyPod = true
}

func (s *selection) mayInclude(pod netip.Addr) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.anyPod || s.annotated[pod]
}

// become makes the selection a copy of another.
func (s *selection) become(other *selection) {
	other.mu.Lock()
	annotated, anyPod := maps.Clone(other.annotated), other.anyPod
	other.mu.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.annotated = annotated
	s.anyPod = anyPod
}
