//go:build linux

package task

import (
	"context"
	"os"
	"os/exec"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/priority"
)

func TestATaskHasNormalPriorityUnlessItStatesOne(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root for CAP_SYS_NICE")
	}
	// Raise changes the whole process, so the test runs in a child.
	if os.Getenv("TEST_RAISED") == "" {
		child := exec.Command("/proc/self/exe", "-test.run=^"+t.Name()+"$")
		child.Env = append(os.Environ(), "TEST_RAISED=1")
		if out, err := child.CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		return
	}
	if why, raised := priority.Raise(priority.Nice); !raised {
		t.Fatal(why)
	}
	hasNice := func(want int32) func(context.Context) error {
		return func(context.Context) error {
			attr, err := unix.SchedGetAttr(0, 0)
			if err == nil && attr.Nice != want {
				t.Errorf("the task runs at nice %d, want %d", attr.Nice, want)
			}
			return err
		}
	}
	if err := RunTasks(t.Context(), []Task{{Run: hasNice(0)}, {Priority: priority.Urgent, Run: hasNice(-20)}}); err != nil {
		t.Fatal(err)
	}
}
