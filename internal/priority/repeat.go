package priority

import (
	"sync"
	"time"
)

// The load counts as light while all Repeat loops together do at most lightWork units of work per workWindow. That much work
// takes a few milliseconds.
const (
	lightWork  = 300
	workWindow = 100 * time.Millisecond
	// heavyFor is how long the load counts as heavy after it has exceeded that limit.
	heavyFor = time.Second
)

// Repeat calls step until it returns an error. It is for a loop that wakes often, and is called inside Ordinary, which locks
// the goroutine to a thread of normal priority. step returns how many units of work it did, such as conntrack entries. Each
// call counts as one more unit.
//
// Waking a goroutine that is locked to a normal-priority thread takes two extra thread switches, which cost more than a small
// step. So while the load is light, the steps run on an unlocked goroutine, at the process's raised priority. Under heavy
// load, and always in a real-time process, they run on the caller's thread. A step must itself call Ordinary for unbounded
// work.
func Repeat(step func() (work int, err error)) (err error) {
	// stepWhile(true) runs steps until the load turns heavy, and stepWhile(false) until it turns light. Both stop at an error.
	// Before each step, the loop adds the previous step's work to the load; work++ adds one unit for the call itself. In a
	// real-time process the load always counts as heavy.
	stepWhile := func(light bool) {
		for work := 0; err == nil && light == (!inRealTime.Load() && repeatLoad.add(work, time.Now())); work++ {
			work, err = step()
		}
	}
	for err == nil {
		// Under light load, step on a new goroutine, which is not locked to a thread. Under heavy load, step on this one.
		var unlocked sync.WaitGroup
		unlocked.Go(func() { stepWhile(true) })
		unlocked.Wait()
		stepWhile(false)
	}
	return err
}

// repeatLoad is the combined load of all Repeat loops in the process.
var repeatLoad workload

// workload measures the work of all loops of Repeat.
type workload struct {
	mu         sync.Mutex
	since      time.Time // start of the current workWindow
	work       int       // units of work in that window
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
