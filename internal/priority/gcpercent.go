package priority

import (
	"os"
	"runtime/debug"
	"sync"
)

// This file tunes how often Go's garbage collector runs, which trades memory for CPU time.

var collectSooner sync.Once

// CollectSooner sets GOGC to 35: garbage may grow to a third of the live heap instead of all of it. It is for a process with a large
// heap that hardly changes. It does nothing if the environment variable GOGC is set. It also does nothing in a process with
// real-time priority, in which this package's Collect keeps collections rare.
func CollectSooner() {
	if os.Getenv("GOGC") == "" && !inRealTime.Load() {
		collectSooner.Do(func() { debug.SetGCPercent(35) })
	}
}

// ballast makes the live heap look larger, so that the collector runs less often. It is never touched, so the kernel gives it no
// memory.
var ballast []byte //nolint:unused // the collector counts it

// CollectLater lets that many more bytes of garbage accumulate between two collections, for a process with a small heap
// and much garbage. Call it at most once.
func CollectLater(bytes int) { ballast = make([]byte, bytes) }
