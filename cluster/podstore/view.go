package podstore

import (
	"net/netip"
	"reflect"
	"slices"

	"github.com/sallyport/sallyport/cluster"
)

// View returns the pods that concern the gateway under s, and those at the further addresses. It ignores s.Pods.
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

// witness is the example pod that the view keeps to show a cluster.Fact.
type witness struct {
	pod  *Entry
	addr netip.Addr
	// extra means that the view would not have the pod otherwise.
	extra bool
	// settled means that the pod is in the view.
	settled bool
}

// beats reports whether w is the better witness of the fact.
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

// judge adds the pod to the view if the gateway needs it, and considers it as the witness of each Fact that it shows.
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

// show brings a pod's version into the view, and the pods that share an address with it.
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

// showAt adds the pods with the address to the view, and reports whether there are any.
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

func (r *Roster) atWantedAddress(e *Entry) bool {
	for addr := range e.owned {
		if r.asked[addr] || slices.ContainsFunc(r.owners.of(addr), r.isShown) {
			return true
		}
	}
	return false
}
