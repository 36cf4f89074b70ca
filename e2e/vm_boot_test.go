//go:build vm

package e2e

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/e2e/lab"
)

// The tests in the files vm_*_test.go run in a virtual machine (e2e/vm), one after the other: `make vm`.

// kernelAtLeast goes by the version number, which tells the features of Debian's kernels.
func kernelAtLeast(t *testing.T, major, minor int) bool {
	t.Helper()
	var u unix.Utsname
	var a, b int
	err := unix.Uname(&u)
	if err == nil {
		_, err = fmt.Sscanf(unix.ByteSliceToString(u.Release[:]), "%d.%d", &a, &b)
	}
	if err != nil {
		t.Fatal(err)
	}
	return a > major || a == major && b >= minor
}

// run runs a shell script on a host of the lab, and stops at its first error.
func (w *world) run(host, script string, args ...any) string {
	w.t.Helper()
	out, err := w.Exec(host, "sh", "-ec", fmt.Sprintf(script, args...))
	w.must(err)
	return out
}

// fastPathOff returns why a program's fast path is off, or "" if it is on.
func (w *world) fastPathOff(role lab.Role, j int) (why string) {
	w.t.Helper()
	w.await(func() error {
		switch f := w.status(role, j).FastPath; {
		case f != nil && f.On:
			return nil
		case f != nil && len(f.SlowTraffic) > 0:
			why = f.SlowTraffic[0].Why
			return nil
		}
		return errors.New("the fast path is neither on nor off")
	})
	return why
}

// On a host that has just booted, no module is loaded. A gateway starts there although no agent and no firewall has
// loaded conntrack, and both programs have a fast path with the chart's capabilities.
func TestVMBoot(t *testing.T) {
	w := newWorld(t, lab.Options{Nodes: 2, GatewayNodes: []int{1}, PodsPerNode: 1, Masquerade: lab.NoMasquerade})
	if _, err := os.Stat("/sys/module/nf_conntrack"); err == nil {
		t.Fatal("nf_conntrack is loaded already: this test must be the first in a new machine")
	}
	for _, p := range []struct {
		role lab.Role
		node int
	}{{lab.Gateway, 1}, {lab.Agent, 2}} {
		program, err := w.Start(p.role, p.node)
		w.must(err)
		w.await(func() error {
			if !program.Alive() {
				t.Fatalf("the %s has exited", p.role)
			}
			return w.ready(p.role, p.node)()
		})
		switch why := w.fastPathOff(p.role, p.node); {
		case kernelAtLeast(t, 6, 6) && why != "":
			t.Fatalf("the %s's fast path is off: %s", p.role, why)
		case !kernelAtLeast(t, 6, 6) && !strings.Contains(why, "Linux 6.6"):
			t.Errorf("the %s says %q of its fast path, want that it needs Linux 6.6", p.role, why)
		}
		log, err := os.ReadFile(program.Log)
		w.must(err)
		for _, wrong := range []string{"needs the capabilities", "verifier"} {
			if strings.Contains(string(log), wrong) {
				t.Errorf("the %s's log has %q", p.role, wrong)
			}
		}
	}
	w.sees(selected(2), partner, theVIP)
	if kernelAtLeast(t, 6, 6) {
		_, err := w.StartStream(selected(2), partner, pace/4)
		w.must(err)
		w.goesBeside(2)
		w.passesBeside(1)
	}
	w.noLeak()
}
