package priority

import (
	"sync"
	"time"
)

// The loops of Repeat are light while they do at most lightWork units of work together in each workWindow. That takes a
// few milliseconds.
const (
	lightWork  = 300
	workWindow = 100 * time.Millisecond
	// heavyFor is how long the loops count as heavy after they have done more.
	heavyFor = time.Second
)

// Repeat calls step until it fails, and is for a loop that runs under Ordinary and wakes often. step returns its units of
// work, such as conntrack entries, and each call counts as one more.
//
// Waking an ordinary thread takes two others, which costs more than a small step does. So while all such loops are light,
// the steps run on a plain goroutine, at the priority of the process. They never run in real time. A step must itself
// call Ordinary for work that has no bound.
func Repeat(step func() (work int, err error)) (err error) {
	while := func(light bool) {
		for work := 0; err == nil && light == (!inRealTime.Load() && repeated.add(work, time.Now())); work++ {
			work, err = step()
		}
	}
	for err == nil {
		var plain sync.WaitGroup
		plain.Go(func() { while(true) })
		plain.Wait()
		while(false)
	}
	return err
}

var repeated workload

// workload measures the work of all loops of Repeat.
type workload struct {
	mu         sync.Mutex
	since      time.Time
	work       int
	heavyUntil time.Time
}

// add records work, and reports whether the load is light.
func (w *workload) add(work int, now time.Time) (light bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if now.Sub(w.since) >= workWindow {
		w.since = now
		w.work = 0
	}
	if w.work += work; w.work > lightWork {
		w.heavyUntil = now.Add(heavyFor)
	}
	return now.After(w.heavyUntil)
}
