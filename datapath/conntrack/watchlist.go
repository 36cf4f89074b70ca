package conntrack

import (
	"maps"
	"slices"
	"sync"
)

// Watchlist is a set of connections that a caller checks again and again. Looking them up by their tuples is much cheaper than
// a dump of the table. A list that may lack a connection is incomplete, and its caller must dump once to fill it again.
//
// The zero value is an empty and complete list without a limit. All methods may be called concurrently.
type Watchlist struct {
	// Limit is the most connections, to bound the memory and the look-ups. A further one makes the list incomplete. 0 means none.
	Limit int

	mu         sync.Mutex
	tuples     map[Tuple]bool
	incomplete bool
}

// Add watches a connection. The tuple may be that of either direction.
func (w *Watchlist) Add(tuple Tuple) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.Limit > 0 && len(w.tuples) >= w.Limit {
		w.incomplete = true
		return
	}
	if w.tuples == nil {
		w.tuples = map[Tuple]bool{}
	}
	w.tuples[tuple] = true
}

// Len returns the number of watched connections.
func (w *Watchlist) Len() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.tuples)
}

// SetIncomplete records that the caller may have missed a connection.
func (w *Watchlist) SetIncomplete() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.incomplete = true
}

// Incomplete reports whether the next Visit will ask for a dump.
func (w *Watchlist) Incomplete() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.incomplete
}

// Visit calls visit with the entry of each watched connection. It stops watching those that have ended, and those for which
// visit returns false. After an error it keeps all of them.
//
// If the list is incomplete, Visit only empties it, and returns mustDump. The caller then dumps, and adds what it finds.
func (w *Watchlist) Visit(visit func(*Entry) (keep bool)) (mustDump bool, err error) {
	w.mu.Lock()
	watched := w.tuples
	mustDump = w.incomplete
	w.tuples = nil
	w.incomplete = false
	w.mu.Unlock()
	if mustDump {
		return true, nil
	}
	err = LookUp(slices.Collect(maps.Keys(watched)), func(e *Entry) {
		if visit(e) {
			w.Add(e.Original)
		}
	})
	if err != nil {
		for tuple := range watched {
			w.Add(tuple)
		}
	}
	return false, err
}
