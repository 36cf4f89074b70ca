package bigapi

import (
	"context"
	"sync"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"
)

const (
	// ReplacedPerSecond is the rate of pods in Kubernetes' scalability tests.
	ReplacedPerSecond = 20
	// reportEvery is how often a kubelet writes its Node's status.
	reportEvery = 5 * time.Minute
	// stride is a prime, by which Churn visits all slots in a scattered order.
	stride = 7919
)

// Churn replaces pods and updates the Nodes' status until the context ends. It returns when the last old pod is gone.
func (s *Server) Churn(ctx context.Context, alsoSelected bool) {
	var replacing sync.WaitGroup
	defer replacing.Wait()
	pods := time.Tick(time.Second / ReplacedPerSecond)
	nodes := time.Tick(reportEvery / time.Duration(s.nodes))
	for {
		select {
		case <-ctx.Done():
			return
		case <-nodes:
			s.send("nodes", nodeName(s.last.node()), frame(watch.Modified, "Node", node(s.last.node())))
		case <-pods:
			s.last = (s.last + stride) % slot(len(s.generations))
			if at := s.last; alsoSelected || !at.selected() {
				replacing.Go(func() { s.replace(at) })
			}
		}
	}
}

// replace sends the four events of a rolling update. The pauses keep them apart from those of other pods.
func (s *Server) replace(at slot) {
	generation := int(s.generations[at].Add(1))
	old := at.pod(generation-1, true)
	old.DeletionTimestamp = new(metav1.Now())
	s.SendPod(watch.Modified, old)
	s.SendPod(watch.Added, at.pod(generation, false))
	time.Sleep(1170 * time.Millisecond)
	s.SendPod(watch.Modified, at.pod(generation, true))
	time.Sleep(1170 * time.Millisecond)
	s.SendPod(watch.Deleted, old)
}
