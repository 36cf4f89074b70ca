package priority

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"runtime/metrics"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

var garbage []byte

// collectChild says what is wrong with collections in real time.
func collectChild() string {
	if said, raised := Raise(RealTime); !raised {
		return said
	}
	forced, own := cycles()
	for range 96 { // 6 MB, between the start and Collect
		garbage = make([]byte, 64<<10)
	}
	if _, o := cycles(); o != own {
		return fmt.Sprintf("the runtime collected %d times at the start", o-own)
	}
	c := newCollector(gogc)
	for i := range 1024 { // 1 GB: by its own pace the runtime would collect each 4 MB
		garbage = make([]byte, 1<<20)
		c.collectIfDue(time.Duration(i/512) * minRealTimeLease) // in both ways
	}
	if f, o := cycles(); f-forced < 8 || f-forced > 17 || o != own {
		return fmt.Sprintf("it collected %d times, the runtime %d times", f-forced, o-own)
	}
	if procs := runtime.GOMAXPROCS(0); procs <= extraProcs+realTimeProcs {
		return fmt.Sprintf("%d Ps after the collections", procs)
	}
	said := ""
	Ordinary(func() {
		for _, level := range []schedClass{niced, realtime} {
			var m Mutex
			m.Lock()
			withAllThreadsIn(level, func() {
				m.Unlock() // a Mutex must neither lower nor raise a thread now
				m.Lock()
				said += classes(level)
				m.Unlock()
			})
		}
		if c, err := classOf(0); err != nil || c != ordinary {
			said += fmt.Sprintf("it is at %v afterwards, %v; ", c, err)
		}
		out, err := exec.Command("/proc/self/exe").CombinedOutput()
		if got := string(out); err != nil || got != ordinary.String() {
			said += fmt.Sprintf("its child runs at %s afterwards, %v; ", got, err)
		}
	})
	if said == "" {
		said = afterwards()
	}
	// The runtime's own thread makes some that are like it.
	if err := setClass(os.Getpid(), niced); err != nil {
		return err.Error()
	}
	withAllThreadsIn(niced, func() {})
	if said == "fine" {
		said = afterwards()
	}
	return said
}

// classes says which thread is not at a level, and which program that is started.
func classes(level schedClass) (said string) {
	tids, err := threads()
	if err != nil {
		return err.Error()
	}
	for _, tid := range tids {
		if c, err := classOf(tid); err == nil && c != level {
			said += fmt.Sprintf("a thread is at %v, not %v; ", c, level)
		}
	}
	out, err := exec.Command("/proc/self/exe").CombinedOutput()
	if got := string(out); err != nil || got != ordinary.String() {
		said += fmt.Sprintf("a program that it starts at %v runs at %s, %v; ", level, got, err)
	}
	return said
}

func afterwards() string {
	tids, err := threads()
	if err != nil {
		return err.Error()
	}
	for _, tid := range tids {
		want, is := exempt.classes[tid]
		if !is {
			want = realtime
		}
		// The thread that has just ended is one of no class.
		if c, err := classOf(tid); err == nil && c != want && c != ordinary {
			return fmt.Sprintf("a thread is left at %v, not %v", c, want)
		}
	}
	return "fine"
}

func cycles() (forced, own uint64) {
	s := []metrics.Sample{{Name: "/gc/cycles/forced:gc-cycles"}, {Name: "/gc/cycles/automatic:gc-cycles"}}
	metrics.Read(s)
	return s[0].Value.Uint64(), s[1].Value.Uint64()
}

// endedChild says how often the runtime collects, in real time, when we do no more.
func endedChild() string {
	if said, raised := Raise(RealTime); !raised {
		return said
	}
	over, end := context.WithCancel(context.Background())
	end()
	Collect(over, minRealTimeLease)
	_, before := cycles()
	for range 96 { // 6 MB: by its own pace it would at 4
		garbage = make([]byte, 64<<10)
	}
	if _, own := cycles(); own != before {
		return fmt.Sprintf("it collected %d times", own-before)
	}
	return "fine"
}

// watcherChild says what is wrong with the runtime's own thread: it is the one that no
// goroutine ever runs on.
func watcherChild() string {
	if said, raised := Raise(RealTime); !raised {
		return said
	}
	if len(exempt.classes) != 1 {
		return fmt.Sprintf("%d threads are apart", len(exempt.classes))
	}
	const many = 32 // more than there are threads by now
	ran, stop := make(chan int), make(chan struct{})
	defer close(stop)
	for range many {
		go func() {
			runtime.LockOSThread()
			ran <- unix.Gettid()
			<-stop
		}()
	}
	for range many {
		if tid := <-ran; exempt.classes[tid] != (schedClass{}) {
			return "a goroutine runs on it"
		}
	}
	for tid := range exempt.classes {
		if c, err := classOf(tid); err != nil || c != niced {
			return fmt.Sprintf("it is at %v, %v", c, err)
		}
	}
	return "fine"
}

// reserveChild reports whether the process needs new pages from the kernel before its first collection. Stacks and
// live objects take their share of the reserve.
func reserveChild() string {
	if said, raised := Raise(RealTime); !raised {
		return said
	}
	var before, after unix.Rusage
	_ = unix.Getrusage(unix.RUSAGE_SELF, &before)
	for range 8000 {
		go func() { select {} }()
	}
	for c := newCollector(gogc); c.headroom() > 0; {
		garbage = make([]byte, 4<<10)
		garbage[0] = 1
	}
	_ = unix.Getrusage(unix.RUSAGE_SELF, &after)
	if faults := after.Minflt - before.Minflt; faults > 2000 { // a tenth of the pages
		return fmt.Sprintf("the heap took %d new pages", faults)
	}
	return "fine"
}

// sparesChild reports whether a thread stays at nice -20, and whether ordinary work uses up the spare threads.
func sparesChild() string {
	if said, raised := Raise(RealTime); !raised {
		return said
	}
	if err := setClass(0, niced); err != nil { // as if sysmon had created this thread
		return err.Error()
	}
	new(threadReserve).replenish()
	before, _ := threads()
	for range 3 * spareThreads {
		var tid int
		Ordinary(func() { tid = unix.Gettid() })
		if !slices.Contains(before, tid) {
			return "ordinary work needed a new thread"
		}
	}
	if n := countThreads(); n < spareThreads || n > 4*spareThreads {
		return fmt.Sprintf("%d threads", n)
	}
	return afterwards()
}

func TestCollectingInRealTime(t *testing.T) {
	needsRealTime(t)
	for _, what := range []string{"collect", "ended", "watcher", "reserve", "spares"} {
		t.Run(what, func(t *testing.T) {
			if got := child(t, what, nil); got != "fine" {
				t.Error(got)
			}
		})
	}
}

func TestTheReserveRespectsGOGCAndAMemoryLimit(t *testing.T) {
	for _, c := range []struct{ gogc, limitMiB, wantMiB uint64 }{{100, 1024, 80}, {400, 4096, 80}, {50, 1024, 40}, {100, 96, 24}} {
		if got := minGoalFor(c.gogc, c.limitMiB<<20) >> 20; got != c.wantMiB {
			t.Errorf("%+v: %d MiB", c, got)
		}
	}
}

func TestOnlyASmallHeapWithATolerantLeaseIsCollectedInRealTime(t *testing.T) {
	for _, c := range []struct {
		liveMiB uint64
		lease   time.Duration
		want    schedClass
	}{{8, 100 * time.Millisecond, realtime}, {8, 30 * time.Millisecond, niced}, {100, time.Second, niced}} {
		if level, procs := collectionSettings(c.liveMiB<<20, c.lease); level != c.want || (level == realtime && procs != 1) {
			t.Errorf("%+v: %v on %d Ps", c, level, procs)
		}
	}
}
