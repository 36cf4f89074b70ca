package boottime

import (
	"errors"
	"fmt"
	"os"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// Alarm rings at a set time. A Go timer belongs to one of the runtime's processors (Ps), and can be 20 ms late, even on
// an idle machine, while a thread in a system call occupies that P. An Alarm uses two timers of the kernel instead
// (timerfd_create(2)).
//
// The runtime's network poller waits for the first timer (polled). That is cheap, but late whenever no thread is polling. So a
// dedicated thread waits for a second timer (backstop). The backstop is set a little later, and the next Set usually comes
// before it expires. If that thread woke at every ring, it would hold a P each time, and the runtime's sysmon thread would
// never sleep.
type Alarm struct {
	ring             func()
	polled, backstop int           // the timers' file descriptors
	file             *os.File      // owns polled
	at               time.Duration // the time of the last Set
	ended            atomic.Bool
	readers          sync.WaitGroup
}

// backstopAfter is how late an Alarm may ring while the network poller is held up.
const backstopAfter = time.Millisecond

// NewAlarm returns an alarm that is not set yet. The caller must close it.
//
// The alarm calls ring when the set time has come. A call may be left over from an earlier Set, and two calls may overlap.
func NewAlarm(ring func()) (*Alarm, error) {
	polled, err1 := unix.TimerfdCreate(unix.CLOCK_BOOTTIME, unix.TFD_CLOEXEC|unix.TFD_NONBLOCK)
	backstop, err2 := unix.TimerfdCreate(unix.CLOCK_BOOTTIME, unix.TFD_CLOEXEC)
	if err := errors.Join(err1, err2); err != nil {
		_, _ = unix.Close(polled), unix.Close(backstop) // one of them is -1
		return nil, fmt.Errorf("make a timer of CLOCK_BOOTTIME: %w", err)
	}
	a := &Alarm{ring: ring, polled: polled, backstop: backstop, file: os.NewFile(uintptr(polled), "timerfd")}
	a.readers.Go(a.readPolled)
	a.readers.Go(a.readBackstop)
	return a, nil
}

func (a *Alarm) readPolled() {
	for count := make([]byte, 8); ; a.ring() {
		if _, err := a.file.Read(count); err != nil {
			return
		}
	}
}

func (a *Alarm) readBackstop() {
	runtime.LockOSThread() // never unlocked: the thread ends with the goroutine
	for count := make([]byte, 8); ; {
		if _, err := unix.Read(a.backstop, count); errors.Is(err, unix.EINTR) {
			continue
		}
		if a.ended.Load() {
			return
		}
		a.ring()
		// The backstop has expired, so the network poller may be stalled: the polling thread may have handed its P to a thread
		// of low priority, which waits for a CPU. No socket is read meanwhile. Starting an empty goroutine wakes an idle
		// thread, which then polls.
		go func() {}()
	}
}

// Set makes the alarm ring when Now reaches at, or immediately if that time has passed. It is not safe for concurrent
// use.
func (a *Alarm) Set(at time.Duration) {
	if at == a.at && at > Now() {
		return
	}
	a.at = at
	arm(a.polled, at)
	arm(a.backstop, max(at, at+backstopAfter)) // max, because the sum overflows if at is huge, meaning never
}

func arm(timer int, at time.Duration) {
	to := unix.ItimerSpec{Value: unix.NsecToTimespec(max(at, 1).Nanoseconds())} // 0 would disarm the timer
	if err := unix.TimerfdSettime(timer, unix.TFD_TIMER_ABSTIME, &to, nil); err != nil {
		panic("set a timer of CLOCK_BOOTTIME: " + err.Error()) // only a wrong descriptor or value can fail
	}
}

// Close stops the alarm and its thread. Set must not be called meanwhile, or afterwards.
func (a *Alarm) Close() {
	a.ended.Store(true)
	arm(a.backstop, 0) // expires at once, which wakes readBackstop
	_ = a.file.Close()
	a.readers.Wait()
	_ = unix.Close(a.backstop)
}
