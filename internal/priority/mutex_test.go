package priority

import (
	"fmt"
	"os"
	"runtime"
	"strings"
	"testing"
)

// mutexChild returns a thread's classes inside two locks, inside one, and afterwards: first for an ordinary thread, and
// then for one of the process's class.
func mutexChild() string {
	runtime.LockOSThread() // a thread that sysmon creates is not in real time
	if way := os.Getenv("PRIORITY_WAY"); way != "" {
		Raise(Policy(way))
	} else if err := setAll(ordinary, nil); err != nil {
		return err.Error()
	}
	var seen []string
	note := func() {
		c, err := classOf(0)
		if seen = append(seen, c.String()); err != nil {
			seen = append(seen, err.Error())
		}
	}
	var outer, inner Mutex
	nest := func() {
		outer.Lock()
		inner.Lock()
		note()
		inner.Unlock()
		note()
		outer.Unlock()
		note()
	}
	Ordinary(nest)
	nest()
	return strings.Join(seen, ", ")
}

func TestMutexRaisesOnlyAnOrdinaryHolder(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root for CAP_SYS_NICE")
	}
	for name, c := range map[string]struct {
		policy           Policy
		ceiling, process schedClass
	}{
		"nice":       {Nice, niced, niced},
		"real time":  {RealTime, realtime, realtime},
		"not raised": {"", ordinary, ordinary},
	} {
		t.Run(name, func(t *testing.T) {
			if c.policy == RealTime {
				needsRealTime(t)
			}
			t.Setenv("PRIORITY_WAY", string(c.policy))
			want := fmt.Sprintf("%[1]v, %[1]v, normal, %[2]v, %[2]v, %[2]v", c.ceiling, c.process)
			if got := child(t, "mutex", nil); got != want {
				t.Errorf("classes of the lock's holders: %s, want %s", got, want)
			}
		})
	}
}
