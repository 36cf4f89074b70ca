package priority

import (
	"context"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"time"
)

// This file schedules Go's garbage collections in a gateway that runs with real-time priority (SCHED_RR). The runtime's own
// collections could stall the leader election for longer than a lease: see Collect. A P is one of the Go scheduler's
// processors (GOMAXPROCS).

const (
	// fastestGrowth is the fastest that the heap is expected to grow, in bytes per millisecond. Collect sleeps until the heap
	// could have reached the size for the next collection at that rate, but at least for minCheckInterval.
	fastestGrowth    = 256 << 10
	minCheckInterval = 20 * time.Millisecond
	// minHeap is the size that the heap reaches before any collection: twenty times the runtime's minimum.
	// Heartbeats allocate 2 MB a second, and on a busy host a collection takes as long as a lease of --timing fast.
	minHeap        = 20 * runtimeMinHeap
	runtimeMinHeap = 4 << 20
	// A collection keeps real-time priority only if the live heap is at most maxRealTimeHeap, and the lease at least
	// minRealTimeLease. A collection takes about a millisecond for each live MB.
	maxRealTimeHeap  = 32 << 20
	minRealTimeLease = 100 * time.Millisecond
	// maxGCInterval is the longest time between two collections. It pre-empts the one that the runtime forces after two minutes
	// (runtime.forcegcperiod).
	maxGCInterval = 100 * time.Second
)

// gogc is the GOGC value that disableGC replaced. It is negative if collection was off already.
var gogc int

// disableGC turns off the runtime's automatic collections, and finishes one that may be under way.
func disableGC() {
	gogc = debug.SetGCPercent(-1)
	runtime.GC()
}

// Collect triggers garbage collections in place of the runtime until the context ends. It does nothing unless the process runs in
// real time.
//
// The runtime's collector and its sweepers wait for other threads by spinning (runtime.suspendG, runtime.GC, runtime.bgsweep). A
// spinning real-time thread never yields to a lower priority, and to an equal one only after 100 ms (sched_rr_timeslice_ms). On a
// host with two CPUs, two such threads leave no CPU for the thread that they wait for. Stalls of 150 ms were seen. So a
// collection runs in one of two ways:
//
//   - All threads stay in real time, but on one P, so that none spins for another. The election then shares that P with the
//     collector, in turns of up to 10 ms. That needs a small heap and a long enough lease.
//   - Otherwise all threads run at nice -20. On an overcommitted host, that can take seconds.
//
// Collect does not restore GOGC when it returns, because the process is about to exit. The runtime would collect immediately,
// in real time: a stopping gateway was seen to starve the next gateway process on the same CPUs for a second.
func Collect(ctx context.Context, lease time.Duration) {
	if !inRealTime.Load() || gogc < 0 {
		return
	}
	// Reading the heap's size also spins, waiting for threads that are allocating.
	NotRealTime(func() {
		c := newCollector(gogc)
		// The loop also keeps the runtime supplied with idle real-time threads.
		var idle threadReserve
		for {
			idle.replenish()
			select {
			case <-ctx.Done():
				return
			case <-time.After(max(minCheckInterval, time.Duration(c.headroom()/fastestGrowth)*time.Millisecond)):
				c.collectIfDue(lease)
			}
		}
	})
}

// collector decides when a collection is due. It follows GOGC, but always lets the heap reach minGoal first.
//
// It measures the heap in whole pages, including their unused parts. Each P fills pages of its own, so counting only the objects
// would let a small heap take more memory with more Ps.
type collector struct {
	percent uint64 // GOGC
	minGoal uint64 // see minGoalFor
	goal    uint64 // the size at which a collection is due
	heap    []metrics.Sample
	last    time.Time // when the goal was set
}

func newCollector(percent int) *collector {
	c := &collector{percent: uint64(percent), heap: []metrics.Sample{
		{Name: "/gc/heap/live:bytes"}, {Name: "/memory/classes/heap/objects:bytes"}, {Name: "/memory/classes/heap/unused:bytes"}, {Name: "/memory/classes/heap/stacks:bytes"},
	}}
	c.minGoal = minGoalFor(c.percent, memoryLimit(os.DirFS("/")))
	c.setGoal()
	return c
}

// minGoalFor returns minHeap, or less if GOGC or a memory limit asks for less. The heap gets only a quarter of the limit, which
// must also hold the program and the eBPF maps.
func minGoalFor(percent, limit uint64) uint64 { return min(minHeap, minHeap*percent/100, limit/4) }

// read returns the size of the pages in use, and the live heap after the last collection.
func (c *collector) read() (size, live uint64) {
	metrics.Read(c.heap)
	for _, part := range c.heap[1:] {
		size += part.Value.Uint64()
	}
	return size, c.heap[0].Value.Uint64()
}

// headroom returns by how many bytes the heap may grow before a collection is due.
func (c *collector) headroom() uint64 {
	size, _ := c.read()
	return max(size, c.goal) - size
}

// prefault makes the kernel provide the heap's memory in advance. It fills the heap up to the goal with garbage and collects
// that, and the runtime keeps the pages. Otherwise heartbeats would take them from the kernel one by one, and wait for each on a
// host that is short of memory.
func (c *collector) prefault() {
	const chunk = 8 << 10 // a page of the runtime, so that it also allocates as many span records as small objects need
	withAllThreadsIn(niced, func() {
		for range c.headroom() / chunk {
			prefaultSink = make([]byte, chunk)
			prefaultSink[0] = 1
			prefaultSink[chunk-1] = 1
		}
		c.collect(1)
	})
}

// prefaultSink makes the chunks of prefault escape to the heap.
var prefaultSink []byte

func (c *collector) collectIfDue(lease time.Duration) {
	if size, live := c.read(); size >= c.goal || time.Since(c.last) > maxGCInterval {
		level, procs := collectionSettings(live, lease)
		withAllThreadsIn(level, func() { c.collect(procs) })
	}
}

// collectionSettings returns the scheduling class and the number of Ps for a collection. See Collect.
func collectionSettings(live uint64, lease time.Duration) (level schedClass, procs int) {
	if live <= maxRealTimeHeap && lease >= minRealTimeLease {
		return realtime, 1
	}
	// Each P gets a GC worker, which competes with the election. So leave out the realTimeProcs extra Ps that a real-time process
	// has.
	return niced, runtime.GOMAXPROCS(0) - realTimeProcs
}

// collect runs one collection with GOMAXPROCS set to procs, and then restores GOMAXPROCS.
func (c *collector) collect(procs int) {
	done := make(chan struct{})
	go func() { // a goroutine that is locked to a thread would switch threads at every step of the collection
		defer close(done)
		defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(procs))
		runtime.GC()
		c.setGoal()
	}()
	<-done
}

// setGoal sets the heap size for the next collection. It also sets GOGC as a safety net, in case the heap grows too fast between
// two checks: the runtime then collects by itself once the heap has grown by twice the goal. GOGC also decides how much free
// memory the runtime keeps.
func (c *collector) setGoal() {
	size, live := c.read()
	c.last = time.Now()
	c.goal = max(c.minGoal, size+size*c.percent/100)
	debug.SetGCPercent(int(200 * c.goal / max(live, runtimeMinHeap)))
}
