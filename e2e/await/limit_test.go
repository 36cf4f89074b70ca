package await

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// failing records why a wait failed its test.
type failing struct {
	testing.TB
	message string
}

func (f *failing) Fatal(args ...any) { f.Fatalf("%s", fmt.Sprint(args...)) }

func (f *failing) Fatalf(format string, args ...any) {
	f.message = fmt.Sprintf(format, args...)
	runtime.Goexit()
}

func TestAWaitEndsAtItsLimit(t *testing.T) {
	defer func(was time.Duration) { Limit = was }(Limit)
	Limit = 10 * time.Second
	for _, c := range []struct {
		name, want string
		wait       func(t testing.TB, began time.Time)
	}{
		{"a condition that never holds", "gave up after 10s, plus 0s of stalls: late is true", func(t testing.TB, began time.Time) {
			Until(t, func() error { return fmt.Errorf("late is %t", time.Since(began) >= Limit) })
		}},
		{"a condition that holds just in time", "", func(t testing.TB, began time.Time) {
			True(t, "the limit is reached", func() bool { return time.Since(began) >= Limit })
		}},
		{"a silent channel", "gave up after 10s, plus 0s of stalls: nothing arrived on the channel", func(t testing.TB, _ time.Time) {
			From(t, make(chan int))
		}},
		{"a slow channel", "", func(t testing.TB, _ time.Time) { From(t, time.After(Limit-time.Second)) }},
	} {
		synctest.Test(t, func(t *testing.T) {
			waiter := &failing{TB: t}
			go c.wait(waiter, time.Now())
			time.Sleep(Limit + time.Second)
			synctest.Wait()
			if waiter.message != c.want {
				t.Errorf("%s: the test failed with %q, want %q", c.name, waiter.message, c.want)
			}
		})
	}
}

// A child process waits, and is stopped for longer than its limit.
func TestAStallExtendsTheLimit(t *testing.T) {
	const child = "SALLYPORT_STALLED_CHILD"
	const limit = 500 * time.Millisecond
	const stall = 2 * limit
	if os.Getenv(child) != "" {
		var resumed time.Time
		err := Poll(context.Background(), limit, nil, func() error {
			if resumed.IsZero() {
				stopped := time.Now()
				_ = syscall.Kill(os.Getpid(), syscall.SIGSTOP)
				for time.Since(stopped) < stall { // the signal is asynchronous
					runtime.Gosched()
				}
				resumed = time.Now()
			}
			return errors.New("never")
		})
		if left := time.Since(resumed); err == nil || left < limit/2 {
			t.Fatalf("the wait went on for only %v after the stall: %v", left, err)
		}
		return
	}
	cmd := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), child+"=1")
	var out strings.Builder
	cmd.Stdout = &out
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	True(t, "the child is stopped", func() bool {
		stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", cmd.Process.Pid))
		return strings.Contains(string(stat), ") T ")
	})
	time.Sleep(stall)
	if err := errors.Join(cmd.Process.Signal(syscall.SIGCONT), cmd.Wait()); err != nil {
		t.Errorf("%v: %s", err, out.String())
	}
}
