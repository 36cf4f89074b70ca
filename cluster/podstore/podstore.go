package podstore

import (
	"net/netip"
	"slices"
	"sync"

	"github.com/sallyport/sallyport/cluster"
)

// Store has all pods of the cluster in a compact form (Entry). The gateway's view, its cached cluster state, gets only the pods
// that its rules need, such as those that a route selects (see cluster.PodFilter). Such a pod is "in the view". UpdateView
// returns these pods, and its caller adds the routes, namespaces and nodes.
//
// A Store is safe for concurrent use. The methods that change it report whether UpdateView has to be called again.
type Store struct {
	node string // the gateway's node

	mu   sync.Mutex
	pods *table

	// inView has the pods of the view. A pod keeps its index if it can, so that two results of UpdateView are cheap to compare.
	inView    []cluster.Pod
	viewIndex map[string]int // in inView, by Key

	filter      *cluster.PodFilter // nil: the next call of UpdateView filters all pods again
	filterInput cluster.Snapshot   // what filter was made from
	// The gateway also needs some facts about all pods, such as "pods are dual-stack" (cluster.Fact). One pod is enough to show a
	// fact, so the view includes one example pod for each.
	examples    map[cluster.Fact]examplePod
	wantedAddrs map[address]bool // the last call of UpdateView asked for the pods at these addresses

	putCallbacks []*putCallback // the subscriptions of OnPut

	// Keep must not wait for mu, so it only notes an address in these two sync.Maps. UpdateView adds the pods that are stored
	// already, and put adds those that appear later.
	pendingKeeps sync.Map // the addresses whose pod has yet to be added to the view
	newKeeps     sync.Map // those of pendingKeeps that UpdateView has yet to look up; it tries each only once
}

// New returns an empty Store for the gateway on a node.
func New(node string) *Store {
	return &Store{node: node, pods: newTable(), viewIndex: map[string]int{}}
}

// Put adds a pod, or replaces the pod with its name.
func (r *Store) Put(e *Entry) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.put(e)
}

// Delete removes the pod with the Key.
func (r *Store) Delete(key string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.remove(key)
}

// Replace makes byKey the Store's content: it removes the pods that byKey lacks, and puts those that it has. If a key's Entry is
// nil, the stored pod stays as it is.
func (r *Store) Replace(byKey map[string]*Entry) (changed bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for e := range r.pods.all {
		if _, stays := byKey[e.Key()]; !stays {
			changed = r.remove(e.Key()) || changed
		}
	}
	for _, e := range byKey {
		if e != nil {
			changed = r.put(e) || changed
		}
	}
	return changed
}

// ReplacePods is Replace for pods that are not packed into Entries yet.
func (r *Store) ReplacePods(pods []cluster.Pod) bool {
	byKey := make(map[string]*Entry, len(pods))
	for i := range pods {
		e := Pack(&pods[i])
		byKey[e.Key()] = e
	}
	return r.Replace(byKey)
}

// Keep brings the pod at the address into the view, now or when it appears. Call it for a pod that has connections through the
// gateway, because the filter alone may miss that pod. For example, its route may have stopped selecting it before this process
// started.
func (r *Store) Keep(addr netip.Addr) bool {
	_, known := r.pendingKeeps.LoadOrStore(addr.As16(), true)
	if !known {
		r.newKeeps.Store(addr.As16(), true)
	}
	return !known
}

// Len returns the number of all pods.
func (r *Store) Len() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.pods.len()
}

// Find returns a pod, whether or not it is in the view. If namespace is "", name may also be an address of the pod.
func (r *Store) Find(namespace, name string) (cluster.Pod, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if e := r.pods.get(Key(namespace, name)); e != nil {
		return e.unpack(nil), true
	}
	if addr, err := netip.ParseAddr(name); err == nil && namespace == "" {
		for e := range r.pods.all { // not r.pods.at, which lacks the pods with hostNetwork
			if p := e.unpack(nil); !p.Ended && slices.Contains(p.Addrs, addr) {
				return p, true
			}
		}
	}
	return cluster.Pod{}, false
}

// put stores a pod, and reports whether UpdateView has to be called again. That is so in three cases:
//   - The pod is in the view.
//   - It replaces another pod with the same name, which was in the view.
//   - There is no filter, so only UpdateView can tell whether the pod belongs in the view.
func (r *Store) put(e *Entry) (changed bool) {
	switch old := r.pods.get(e.Key()); {
	case old == nil:
	case old.equal(e):
		return false
	case old.identity() != e.identity(): // another pod with the same name
		changed = r.remove(e.Key())
	default:
		r.forget(old)
	}
	e = r.pods.add(e)
	r.notify(e) // calls the subscribers of OnPut
	// Add the pod to the view if Keep has asked for it, if an older version is in the view, or if one of its addresses is wanted.
	if r.takePendingKeeps(e) || r.isInView(e) || r.atWantedAddress(e) {
		r.addToView(e)
	}
	if r.filter == nil {
		return true
	}
	r.applyFilter(e, nil) // adds the pod to the view if the filter picks it
	r.addExamplesToView()
	return changed || r.isInView(e)
}

// remove deletes a pod, and reports whether it was in the view.
func (r *Store) remove(key string) bool {
	if e := r.pods.get(key); e != nil {
		r.forget(e)
	}
	i, inView := r.viewIndex[key]
	if inView { // the last pod takes its place
		last := len(r.inView) - 1
		r.inView[i] = r.inView[last]
		r.viewIndex[Key(r.inView[i].Namespace, r.inView[i].Name)] = i
		r.inView = slices.Delete(r.inView, last, last+1)
		delete(r.viewIndex, key)
	}
	return inView
}

// forget removes a version of a pod from everything but the view.
func (r *Store) forget(e *Entry) {
	r.pods.remove(e)
	// If the pod was the example of a fact, the next UpdateView must filter all pods again to find another.
	for _, w := range r.examples {
		if w.pod == e {
			r.filter = nil
		}
	}
}
