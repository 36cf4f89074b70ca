package podlinks

import (
	"maps"
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
)

// Wiring is how pods are attached to the node at one moment.
type Wiring struct {
	BridgeOf map[int]int // the bridge of each bridge port, by their indexes
	// PodInterfaces are the sorted indexes of the interfaces behind which there are only pods: the veths that have a host route,
	// and the bridges whose ports are all veths, with those ports.
	PodInterfaces []int
	// LinkOf has the interface of each address that has one. A bridge learns its ports from whoever sends.
	LinkOf map[netip.Addr]cluster.PodLink
}

// Wiring returns the node's wiring, with the interfaces of the addresses. It does not wait for Run to start.
func (w *Watch) Wiring(addrs []netip.Addr) (_ Wiring, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	t := w.tables
	if t == nil {
		if t, err = readTables(); err != nil {
			return Wiring{}, err
		}
	}
	return t.wiring(addrs), nil
}

func (t *tables) wiring(addrs []netip.Addr) Wiring {
	w := Wiring{BridgeOf: map[int]int{}, LinkOf: map[netip.Addr]cluster.PodLink{}}
	hasUplink, onlyPods := map[int]bool{}, map[int]bool{}
	for port, master := range t.masters {
		if t.bridges[master] {
			w.BridgeOf[port] = master
			hasUplink[master] = hasUplink[master] || !t.veths[port]
		}
	}
	for port, bridge := range w.BridgeOf {
		if !hasUplink[bridge] {
			onlyPods[port] = true
		}
	}
	for bridge := range t.bridges { // also one that waits for its first pod
		if !hasUplink[bridge] {
			onlyPods[bridge] = true
		}
	}
	for _, link := range t.routes {
		if t.veths[link] {
			onlyPods[link] = true
		}
	}
	w.PodInterfaces = slices.Sorted(maps.Keys(onlyPods))
	for _, a := range addrs {
		if link, known := t.linkOf(a); known {
			w.LinkOf[a] = link
		}
	}
	return w
}
