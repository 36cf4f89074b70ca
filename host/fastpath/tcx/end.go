package tcx

import (
	"errors"
	"fmt"
	"net/netip"
	"sync"

	"github.com/cilium/ebpf"
)

// A gateway must remove a deleted pod's connections from its BPF maps. A walk through the maps costs as much as all other pods'
// connections, so the gateway remembers the keys that it has added for each pod.
//
// A connection has one map entry, a half, for each direction. The half for the pod's packets has the tuple before SNAT as its
// key (inside). The half for replies is in the map SallyHome, and has the tuple after SNAT as its key (outside).

const (
	// mostKeysPerPod limits the keys that are listed for one pod and route.
	mostKeysPerPod = 1024
	// mostKeys limits all lists together to about 4 MB.
	mostKeys = 1 << 16
)

// OffloadedFlow describes a connection on the fast path, for the caller of End to decide on.
type OffloadedFlow struct {
	Pod, Node netip.Addr
	Counter   int // the index of the route's traffic counter, which identifies the route
}

// describe returns the connection whose half for replies is h. That half DNATs to the pod (Addr), and tunnels to the pod's node
// (Far). h.Counter counts one direction, and each route has two such counters.
func (h half) describe() OffloadedFlow {
	return OffloadedFlow{Pod: addrOf(h.Addr), Node: addrOf(h.Far), Counter: int(h.Counter / 2)}
}

// End immediately removes the connections for which isOver returns true. A connection that is added meanwhile is harmless: the
// slow path no longer passes its packets, so it never gets permission to bypass netfilter.
func (p *Gateway) End(isOver func(OffloadedFlow) bool) error {
	type pair struct{ inside, outside key }
	var gone []pair
	see := func(outside key, h half) {
		if h.Open != 0 && isOver(h.describe()) { // Open is 0 for a connection that is not on the fast path yet
			gone = append(gone, pair{h.other(outside), outside})
		}
	}
	ended, keys, complete := p.added.take(isOver)
	var errs []error
	if !complete {
		keys, errs = nil, append(errs, each(p.kernel.SallyHome, see))
	}
	for _, outside := range keys {
		var h half
		if err := p.kernel.SallyHome.Lookup(outside, &h); err == nil {
			see(outside, h)
		} else if !errors.Is(err, ebpf.ErrKeyNotExist) {
			errs = append(errs, fmt.Errorf("look up a flow of the fast path: %w", err))
		}
	}
	for _, g := range gone {
		errs = append(errs, p.forget(g.inside, g.outside))
	}
	err := errors.Join(errs...)
	if err != nil {
		p.added.needWalk(ended)
	}
	return err
}

// addedFlows lists the keys that the gateway has added to the map of replies. A key may since have been evicted, or given to
// another pod.
type addedFlows struct {
	mu    sync.Mutex
	lists map[OffloadedFlow][]key // a nil list has grown too long, and only a walk finds its keys
	size  int                     // of all lists
}

func (a *addedFlows) add(to OffloadedFlow, outside key) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.lists == nil {
		a.lists = map[OffloadedFlow][]key{}
	}
	if a.size == mostKeys { // drop all lists, to make room for those of new pods
		for pod := range a.lists {
			a.unlist(pod)
		}
	}
	if list, has := a.lists[to]; has && list == nil || len(list) == mostKeysPerPod {
		a.unlist(to)
	} else {
		a.lists[to] = append(list, outside)
		a.size++
	}
}

// unlist drops a pod's keys, and leaves a nil list, so that End walks the map for that pod.
func (a *addedFlows) unlist(pod OffloadedFlow) {
	a.size -= len(a.lists[pod])
	a.lists[pod] = nil
}

// take removes the lists for which isOver returns true. complete is false if keys may lack some of their connections.
func (a *addedFlows) take(isOver func(OffloadedFlow) bool) (ended []OffloadedFlow, keys []key, complete bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	complete = true
	for pod, list := range a.lists {
		if isOver(pod) {
			ended, keys, complete = append(ended, pod), append(keys, list...), complete && list != nil
			a.size -= len(list)
			delete(a.lists, pod)
		}
	}
	return ended, keys, complete
}

// needWalk undoes take after a failure, so that a retry finds the connections.
func (a *addedFlows) needWalk(ended []OffloadedFlow) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, pod := range ended {
		a.unlist(pod)
	}
}
