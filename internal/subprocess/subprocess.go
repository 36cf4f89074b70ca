//go:build linux

// Package subprocess runs other programs, such as iptables and ipset, under a timeout.
package subprocess

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/reconcile"
)

// Timeout is how long one program may run. It is shorter than the time after which a reconcile loop that waits for the program
// would be reported as stuck.
const Timeout = reconcile.StuckAfter / 2

// Run runs a program and returns its output. It starts the program on the caller's thread, which decides the network
// namespace.
func Run(ctx context.Context, input, name string, args ...string) (string, error) {
	ctx, end := startTimeout(ctx)
	defer end()
	cmd := exec.CommandContext(ctx, name, args...)
	var stdout, stderr bytes.Buffer
	cmd.Env = append(os.Environ(), "LC_ALL=C")
	cmd.Stdin = strings.NewReader(input)
	cmd.Stdout = &stdout
	cmd.Stderr = &stderr
	cmd.SysProcAttr = &unix.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return unix.Kill(-cmd.Process.Pid, unix.SIGKILL) } // a wrapper script has children
	cmd.WaitDelay = 10 * time.Second                                               // a process that has left the group may keep the pipes open
	if err := cmd.Run(); err != nil {
		err = fmt.Errorf("%s: %w", strings.Join(cmd.Args, " "), cmp.Or(context.Cause(ctx), err))
		if said := strings.TrimSpace(stderr.String()); said != "" {
			err = fmt.Errorf("%w: %s", err, said)
		}
		return "", err
	}
	return stdout.String(), nil
}

// WithTimeout gives the timeout of Run to a library that runs a program and takes no context. It finds that program among
// the children of the calling thread, which needs a kernel with CONFIG_PROC_CHILDREN.
func WithTimeout(ctx context.Context, call func() error) error {
	ctx, end := startTimeout(ctx)
	defer end()
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	thread := fmt.Sprintf("/proc/self/task/%d", unix.Gettid())
	others := childrenOf(thread) // started by other goroutines that used this thread before; they must not be killed
	running, stopKiller := context.WithCancel(context.Background())
	var killer sync.WaitGroup
	killer.Go(func() {
		reconcile.Every(running, 100*time.Millisecond, func(context.Context) {
			if ctx.Err() != nil {
				kill(slices.DeleteFunc(childrenOf(thread), func(pid int) bool { return slices.Contains(others, pid) }))
			}
		})
	})
	err := call()
	stopKiller()
	killer.Wait() // before another goroutine gets the thread
	if err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	return nil
}

// startTimeout starts the timeout of one program. The program's start and end count as progress of the calling reconcile loop, so
// that a loop that runs many programs is not reported as stuck.
func startTimeout(ctx context.Context) (_ context.Context, end func()) {
	reconcile.Progress(ctx)
	ctx, cancel := context.WithTimeoutCause(ctx, Timeout, fmt.Errorf("killed after %v", Timeout))
	return ctx, func() {
		cancel()
		reconcile.Progress(ctx)
	}
}

// kill kills the processes and their descendants.
func kill(pids []int) {
	for _, pid := range pids {
		children := childrenOf(fmt.Sprintf("/proc/%d/task/%[1]d", pid))
		_ = unix.Kill(pid, unix.SIGKILL) // it may have ended
		kill(children)
	}
}

func childrenOf(thread string) (pids []int) {
	list, _ := os.ReadFile(thread + "/children")
	for field := range strings.FieldsSeq(string(list)) {
		if pid, err := strconv.Atoi(field); err == nil {
			pids = append(pids, pid)
		}
	}
	return pids
}
