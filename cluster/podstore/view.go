package podstore

import (
	"net/netip"
	"reflect"
	"slices"

	"github.com/sallyport/sallyport/cluster"
)

// View returns the pods that the gateway needs under the routes, namespaces and nodes of s (see cluster.PodFilter), and the
// pods at extraAddrs. It ignores s.Pods. A pod that has entered the view stays in it until it is deleted.
func (r *Roster) View(s cluster.Snapshot, further []netip.Addr) []cluster.Pod {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.asked = map[address]bool{}
	for _, addr := range append(s.NamedAddrs(), further...) {
		r.asked[addr.As16()] = true
		r.showAt(addr.As16())
	}
	for key := range r.unchecked.Range {
		r.unchecked.Delete(key)
		if r.showAt(key.(address)) {
			r.connected.Delete(key)
		}
	}
	by := cluster.Snapshot{Routes: s.Routes, Namespaces: s.Namespaces, Nodes: s.Nodes, Internal: s.InternalRanges()}
	if r.concern == nil || !reflect.DeepEqual(by, r.judgedBy) {
		r.concern = cluster.NewConcern(by, r.node)
		r.witnesses = map[cluster.Fact]witness{}
		buffer := make([]netip.Addr, 2)
		for _, e := range r.all {
			r.judge(e, buffer)
		}
		r.showWitnesses()
	}
	r.judgedBy = by
	return slices.Clone(r.shown)
}

// examplePod is the pod that the view keeps as evidence of a cluster.Fact, such as "pods are dual-stack".
type witness struct {
	pod  *Entry
	addr netip.Addr
	// onlyAsExample means that the view would not have the pod otherwise.
	extra bool
	// added means that the pod is in the view.
	settled bool
}

// beats reports whether w is the better example of the fact.
func (w witness) beats(other witness, f cluster.Fact) bool {
	switch {
	case f.Named():
	case other.settled:
		return false
	case w.extra != other.extra:
		return other.extra
	}
	return w.addr.Less(other.addr)
}

// applyFilter adds the pod to the view if the gateway needs it, and considers it as the example of each Fact that is true of it.
func (r *Roster) judge(e *Entry, buffer []netip.Addr) {
	p := e.unpack(buffer)
	extra := !r.isShown(e)
	if extra && r.concern.Needs(&p) {
		r.show(e)
		extra = false
	}
	r.concern.Facts(&p, func(f cluster.Fact, addr netip.Addr) {
		w := witness{pod: e, addr: addr, extra: extra}
		if other, known := r.witnesses[f]; !known || w.beats(other, f) {
			r.witnesses[f] = w
		}
	})
}

func (r *Roster) showWitnesses() {
	for f, w := range r.witnesses {
		if !w.settled {
			w.settled = true
			r.witnesses[f] = w
			r.show(w.pod)
		}
	}
}

func (r *Roster) isShown(e *Entry) bool {
	_, shown := r.places[e.Key()]
	return shown
}

// addToView adds a pod to the view, or updates it there. It also adds the pods that share an address with it.
func (r *Roster) show(e *Entry) {
	if i, shown := r.places[e.Key()]; shown {
		r.shown[i] = e.unpack(nil)
	} else {
		r.places[e.Key()] = len(r.shown)
		r.shown = append(r.shown, e.unpack(nil))
	}
	for addr := range e.owned {
		r.showAt(addr)
	}
}

// addToViewAt adds the pods with the address to the view, and reports whether there are any.
func (r *Roster) showAt(addr address) bool {
	pods := r.owners.of(addr)
	for _, e := range pods {
		if !r.isShown(e) {
			r.show(e)
		}
	}
	return len(pods) > 0
}

// takeConnected reports whether Keep waits for a pod at one of e's addresses, and ends that wait.
func (r *Roster) takeConnected(e *Entry) (awaited bool) {
	for addr := range e.owned {
		_, found := r.connected.LoadAndDelete(addr)
		awaited = awaited || found
	}
	return awaited
}

// atWantedAddress reports whether the last View asked for one of e's addresses, or a pod in the view has one of them.
func (r *Roster) atWantedAddress(e *Entry) bool {
	for addr := range e.owned {
		if r.asked[addr] || slices.ContainsFunc(r.owners.of(addr), r.isShown) {
			return true
		}
	}
	return false
}
