package boottime

import (
	"errors"
	"fmt"
	"runtime"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// Alarm rings at a set time. A Go timer belongs to one of the runtime's processors (Ps), and can be 20 ms late, even on
// an idle machine, while a thread in a system call occupies that P. An Alarm's thread instead sleeps in the kernel
// until the exact time (timerfd_create(2)).
type Alarm struct {
	// C receives a value when the set time has come. The value may be left over from an earlier Set.
	C <-chan struct{}

	rings chan struct{}
	fd    int
	ended atomic.Bool
	over  chan struct{} // closed when its thread has ended
}

// NewAlarm returns an alarm that is not set yet. The caller must close it.
func NewAlarm() (*Alarm, error) {
	fd, err := unix.TimerfdCreate(unix.CLOCK_BOOTTIME, unix.TFD_CLOEXEC)
	if err != nil {
		return nil, fmt.Errorf("make a timer of CLOCK_BOOTTIME: %w", err)
	}
	rings := make(chan struct{}, 1)
	a := &Alarm{C: rings, rings: rings, fd: fd, over: make(chan struct{})}
	go a.run()
	return a, nil
}

func (a *Alarm) run() {
	runtime.LockOSThread() // never unlocked: the thread ends with the goroutine
	defer close(a.over)
	for count := make([]byte, 8); ; {
		if _, err := unix.Read(a.fd, count); errors.Is(err, unix.EINTR) {
			continue
		}
		if a.ended.Load() {
			return
		}
		select {
		case a.rings <- struct{}{}:
			runtime.Gosched() // let the receiver run before this thread blocks again
		default:
		}
	}
}

// Set makes the alarm ring when Now reaches at, or immediately if that time has passed.
func (a *Alarm) Set(at time.Duration) {
	to := unix.ItimerSpec{Value: unix.NsecToTimespec(max(at, 1).Nanoseconds())} // 0 would disarm the timer
	if err := unix.TimerfdSettime(a.fd, unix.TFD_TIMER_ABSTIME, &to, nil); err != nil {
		panic("set a timer of CLOCK_BOOTTIME: " + err.Error()) // only a wrong descriptor or value can fail
	}
}

// Close stops the alarm and its thread. Set must not be called afterwards.
func (a *Alarm) Close() {
	a.ended.Store(true)
	a.Set(0)
	<-a.over
	_ = unix.Close(a.fd)
}
