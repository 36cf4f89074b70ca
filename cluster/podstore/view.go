package podstore

import (
	"net/netip"
	"reflect"
	"slices"

	"github.com/sallyport/sallyport/cluster"
)

// UpdateView returns the pods for the gateway's view. They are those of the Store's pods that the gateway needs:
//   - the pods that cluster.PodFilter picks for the routes, namespaces and nodes of s (s.Pods is ignored),
//   - one example pod for each cluster.Fact, such as "pods are dual-stack",
//   - the pods with an address in extraAddrs, or in s.ReferencedAddrs (Services' endpoints and hostnames' addresses),
//   - the pods that have connections through the gateway (Store.Keep).
//
// A pod that has entered the view stays in it until it is deleted.
func (r *Store) UpdateView(s cluster.Snapshot, extraAddrs []netip.Addr) []cluster.Pod {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.wantedAddrs = map[address]bool{}
	for _, addr := range append(s.ReferencedAddrs(), extraAddrs...) {
		r.wantedAddrs[addr.As16()] = true
		r.addToViewAt(addr.As16())
	}
	// Add the pods that Store.Keep has asked for since the last call. If no pod has such an address yet, the address stays in
	// r.pendingKeeps, and Store.put adds the pod when it appears.
	for key := range r.newKeeps.Range {
		r.newKeeps.Delete(key)
		if r.addToViewAt(key.(address)) {
			r.pendingKeeps.Delete(key)
		}
	}
	input := cluster.Snapshot{Routes: s.Routes, Namespaces: s.Namespaces, Nodes: s.Nodes, Internal: s.InternalRanges()}
	if r.filter == nil || !reflect.DeepEqual(input, r.filterInput) {
		// Make a new filter, and run all pods through it.
		r.filter = cluster.NewPodFilter(input, r.node)
		r.examples = map[cluster.Fact]examplePod{}
		buffer := make([]netip.Addr, 2) // reused for each pod's addresses
		for e := range r.pods.all {
			r.applyFilter(e, buffer)
		}
		r.addExamplesToView()
	}
	r.filterInput = input
	return slices.Clone(r.inView)
}

// examplePod is the pod that the view keeps as evidence of a cluster.Fact, such as "pods are dual-stack".
type examplePod struct {
	pod  *Entry
	addr netip.Addr
	// onlyAsExample means that the view would not have the pod otherwise.
	onlyAsExample bool
	// added means that the pod is in the view.
	added bool
}

// isBetterThan reports whether w is a better example of the fact than other, the current example. If a Problem's message names
// the example, the pod with the lowest address wins, because cluster.Build would name that one if it saw all pods. Otherwise the
// choice keeps the view small, by these rules in order:
//   - If other has been added to the view, it stays.
//   - A pod that the view needs anyway wins.
//   - The lowest address wins.
func (w examplePod) isBetterThan(other examplePod, f cluster.Fact) bool {
	switch {
	case f.NamedInProblem():
	case other.added:
		return false
	case w.onlyAsExample != other.onlyAsExample:
		return other.onlyAsExample
	}
	return w.addr.Less(other.addr)
}

// applyFilter adds the pod to the view if the gateway needs it, and considers it as the example of each Fact that is true of
// it. buffer is scratch memory for the pod's addresses.
func (r *Store) applyFilter(e *Entry, buffer []netip.Addr) {
	p := e.unpack(buffer)
	onlyAsExample := !r.isInView(e)
	if onlyAsExample && r.filter.Needs(&p) {
		r.addToView(e)
		onlyAsExample = false
	}
	r.filter.Facts(&p, func(f cluster.Fact, addr netip.Addr) {
		w := examplePod{pod: e, addr: addr, onlyAsExample: onlyAsExample}
		if other, known := r.examples[f]; !known || w.isBetterThan(other, f) {
			r.examples[f] = w
		}
	})
}

func (r *Store) addExamplesToView() {
	for f, w := range r.examples {
		if !w.added {
			w.added = true
			r.examples[f] = w
			r.addToView(w.pod)
		}
	}
}

func (r *Store) isInView(e *Entry) bool {
	_, inView := r.viewIndex[e.Key()]
	return inView
}

// addToView adds a pod to the view, or updates it there. It also adds the pods that share an address with it.
func (r *Store) addToView(e *Entry) {
	if i, inView := r.viewIndex[e.Key()]; inView {
		r.inView[i] = e.unpack(nil)
	} else {
		r.viewIndex[e.Key()] = len(r.inView)
		r.inView = append(r.inView, e.unpack(nil))
	}
	for addr := range e.owned { // the pod's addresses; none if it has ended or uses hostNetwork
		r.addToViewAt(addr)
	}
}

// addToViewAt adds the pods with the address to the view, and reports whether there are any.
func (r *Store) addToViewAt(addr address) bool {
	pods := r.pods.at(addr)
	for _, e := range pods {
		if !r.isInView(e) {
			r.addToView(e)
		}
	}
	return len(pods) > 0
}

// takePendingKeeps removes e's addresses from r.pendingKeeps, and reports whether one of them was there.
func (r *Store) takePendingKeeps(e *Entry) (awaited bool) {
	for addr := range e.owned {
		_, found := r.pendingKeeps.LoadAndDelete(addr)
		awaited = awaited || found
	}
	return awaited
}

// atWantedAddress reports whether the last UpdateView asked for one of e's addresses, or a pod in the view has one of them.
func (r *Store) atWantedAddress(e *Entry) bool {
	for addr := range e.owned {
		if r.wantedAddrs[addr] || slices.ContainsFunc(r.pods.at(addr), r.isInView) {
			return true
		}
	}
	return false
}
