//go:build linux

package subprocess

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/e2e/await"
)

func TestAProgramThatHangsIsKilledWithItsChildren(t *testing.T) {
	const wrapper = `sleep 600 & echo $! >"$0"; wait`
	for name, run := range map[string]func(ctx context.Context, pidFile string) error{
		"Run": func(ctx context.Context, pidFile string) error {
			_, err := Run(ctx, "", "sh", "-c", wrapper, pidFile)
			return err
		},
		"Limit": func(ctx context.Context, pidFile string) error {
			runtime.LockOSThread()
			defer runtime.UnlockOSThread()
			bystander := exec.Command("sleep", "600")
			if err := bystander.Start(); err != nil {
				return err
			}
			err := WithTimeout(ctx, func() error {
				_, err := exec.Command("sh", "-c", wrapper, pidFile).Output()
				return err
			})
			_ = bystander.Process.Signal(unix.SIGTERM)
			if end := bystander.Wait(); !strings.Contains(end.Error(), "terminated") {
				return errors.New("an earlier child of the thread was killed")
			}
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			pidFile := filepath.Join(t.TempDir(), "pid")
			ctx, expire := context.WithCancelCause(t.Context())
			result := make(chan error, 1)
			go func() { result <- run(ctx, pidFile) }()
			var pid []byte
			await.True(t, "the program has not started", func() bool {
				pid, _ = os.ReadFile(pidFile)
				return len(pid) > 0
			})
			late := errors.New("too late")
			expire(late)
			if err := await.From(t, result); !errors.Is(err, late) {
				t.Errorf("got %v, want %v", err, late)
			}
			await.True(t, "the program's child still runs", func() bool {
				line, _ := os.ReadFile("/proc/" + strings.TrimSpace(string(pid)) + "/cmdline")
				return len(line) == 0
			})
		})
	}
}

func TestRunReturnsTheOutputOrTheComplaint(t *testing.T) {
	if out, err := Run(t.Context(), "text", "cat"); out != "text" || err != nil {
		t.Errorf("got %q and %v", out, err)
	}
	if _, err := Run(t.Context(), "why", "sh", "-c", "cat >&2; exit 3"); err == nil || !strings.HasSuffix(err.Error(), "exit status 3: why") {
		t.Errorf("got %v", err)
	}
}
