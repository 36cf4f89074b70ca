package podstore

import "slices"

// putCallback is one subscription of OnPut.
type awaitedPod struct {
	uid string
	put func()
}

// OnPut calls put whenever the pod with the UID appears or changes, until stop is called. put must not block or use the Store.
func (r *Roster) OnPut(uid string, put func()) (stop func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	pod := &awaitedPod{uid, put}
	r.awaited = append(r.awaited, pod)
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.awaited = slices.DeleteFunc(r.awaited, func(other *awaitedPod) bool { return other == pod })
	}
}

// notify calls the subscribers of the entry's UID. The caller holds r.mu.
func (r *Roster) notify(e *Entry) {
	for _, pod := range r.awaited {
		if pod.uid == e.text[e.uid:e.addrs] {
			pod.put()
		}
	}
}
