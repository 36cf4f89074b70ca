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
	callback := &putCallback{uid, put}
	r.putCallbacks = append(r.putCallbacks, callback)
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.putCallbacks = slices.DeleteFunc(r.putCallbacks, func(other *putCallback) bool { return other == callback })
	}
}

// notify calls the subscribers of the entry's UID. The caller holds r.mu.
func (r *Store) notify(e *Entry) {
	for _, callback := range r.putCallbacks {
		if callback.uid == e.packed[e.uid:e.addrs] { // the entry's UID
			callback.put()
		}
	}
}
