package podstore

import "slices"

// putCallback is one subscription of OnPut.
type putCallback struct {
	uid string
	put func()
}

// OnPut calls put whenever the pod with the UID appears or changes, until stop is called. put must not block or use the Store.
func (r *Store) OnPut(uid string, put func()) (stop func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	pod := &putCallback{uid, put}
	r.putCallbacks = append(r.putCallbacks, pod)
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.putCallbacks = slices.DeleteFunc(r.putCallbacks, func(other *putCallback) bool { return other == pod })
	}
}

// notify calls the subscribers of the entry's UID. The caller holds r.mu.
func (r *Store) notify(e *Entry) {
	for _, pod := range r.putCallbacks {
		if pod.uid == e.packed[e.uid:e.addrs] { // the entry's UID
			pod.put()
		}
	}
}
