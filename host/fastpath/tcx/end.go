package tcx

import (
	"errors"
	"fmt"
	"net/netip"
	"sync"

	"github.com/cilium/ebpf"
)

// This file removes connections from the gateway's BPF fast path, as when their pod is deleted. Walking the whole map would take
// longer with every other pod's connections. So the gateway lists the keys that it adds, by pod, and walks the map only if a list
// is incomplete.
//
// A connection has two map entries, called halves, one for each direction. The half for the pod's packets is keyed by the
// "inside" tuple, which has the pod's address. The half for replies is in the map SallyHome, and is keyed by the "outside" tuple,
// which has the VIP.

const (
	// maxKeysPerPod limits the keys that are listed for one pod and route.
	maxKeysPerPod = 1024
	// maxListedKeys limits all lists together to about 4 MB.
	maxListedKeys = 1 << 16
)

// PodRoute identifies all fast-path connections of one pod on one route. They share a list of keys, and End removes them
// together.
type PodRoute struct {
	Pod, Node netip.Addr
	Counter   int // the index of the route's traffic counter, which identifies the route
}

// podRoute returns the pod and route of h, which must be a half for replies. Such a half DNATs to the pod (Addr), and tunnels to
// the pod's node (RemoteEnd). The route with index i has the counters 2i and 2i+1, one for each direction.
func (h half) podRoute() PodRoute {
	return PodRoute{Pod: addrOf(h.Addr), Node: addrOf(h.RemoteEnd), Counter: int(h.Counter / 2)}
}

// End immediately removes the connections for which isOver returns true. It may miss a connection that is added meanwhile. That
// is harmless: a connection may use the fast path only after netfilter has passed one of its packets, and netfilter already
// drops the packets of an ended connection.
func (p *Gateway) End(isOver func(PodRoute) bool) error {
	type pair struct{ inside, outside key }
	var gone []pair
	collectIfOver := func(outside key, h half) {
		if h.Offloaded != 0 && isOver(h.podRoute()) { // Offloaded is 0 for a connection that is not on the fast path yet
			gone = append(gone, pair{h.other(outside), outside})
		}
	}
	ended, keys, complete := p.added.takeEnded(isOver)
	var errs []error
	if !complete {
		keys, errs = nil, append(errs, each(p.kernel.SallyHome, collectIfOver)) // walk the whole map instead
	}
	for _, outside := range keys {
		var h half
		if err := p.kernel.SallyHome.Lookup(outside, &h); err == nil {
			collectIfOver(outside, h)
		} else if !errors.Is(err, ebpf.ErrKeyNotExist) {
			errs = append(errs, fmt.Errorf("look up a flow of the fast path: %w", err))
		}
	}
	for _, g := range gone {
		errs = append(errs, p.forget(g.inside, g.outside)) // deletes both halves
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
	lists map[PodRoute][]key // a nil list was dropped (see dropList), and only a walk finds its keys
	size  int                // the number of keys in all lists
}

func (a *addedFlows) add(owner PodRoute, outside key) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.lists == nil {
		a.lists = map[PodRoute][]key{}
	}
	if a.size == maxListedKeys { // drop all lists, to make room for those of new pods
		for id := range a.lists {
			a.dropList(id)
		}
	}
	// A list that was dropped stays dropped, because it would be incomplete. A full one is dropped now.
	if list, has := a.lists[owner]; has && list == nil || len(list) == maxKeysPerPod {
		a.dropList(owner)
	} else {
		a.lists[owner] = append(list, outside)
		a.size++
	}
}

// dropList drops a pod's keys, and leaves a nil list, so that End walks the map for that pod.
func (a *addedFlows) dropList(id PodRoute) {
	a.size -= len(a.lists[id])
	a.lists[id] = nil
}

// takeEnded removes the lists for which isOver returns true, and returns their owners and their keys. complete is false if one of
// them had been dropped, so that keys may lack some connections.
func (a *addedFlows) takeEnded(isOver func(PodRoute) bool) (ended []PodRoute, keys []key, complete bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	complete = true
	for id, list := range a.lists {
		if isOver(id) {
			ended, keys, complete = append(ended, id), append(keys, list...), complete && list != nil
			a.size -= len(list)
			delete(a.lists, id)
		}
	}
	return ended, keys, complete
}

// needWalk leaves a nil list for each pod in ended. After End has failed, its next call then walks the map for their connections.
func (a *addedFlows) needWalk(ended []PodRoute) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, id := range ended {
		a.dropList(id)
	}
}
