package priority

import (
	"os"
	"runtime/debug"
	"sync"
)

var collectSooner sync.Once

// CollectSooner lets garbage grow to half of the live heap instead of all of it, for a process with a large heap that
// hardly changes. It does nothing if GOGC is set, or in real time, where Collect keeps collections rare.
func CollectSooner() {
	if os.Getenv("GOGC") == "" && !inRealTime.Load() {
		collectSooner.Do(func() { debug.SetGCPercent(50) })
	}
}
