package bpf

import (
	"fmt"
	"net"
	"os"
	"testing"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/netns"
)

func TestOnlyRootLabelsPrograms(t *testing.T) {
	netns.Test(t)
	// bind labels a program as another process of the user would. The raw system call changes only this thread's user.
	bind := func(uid uintptr, id uint32) link.AttachedProgram {
		const unchanged = ^uintptr(0)
		_, _, _ = unix.RawSyscall(unix.SYS_SETRESUID, unchanged, uid, unchanged)
		c, err := net.ListenUnix("unix", Name{FastPath, id}.socket())
		_, _, _ = unix.RawSyscall(unix.SYS_SETRESUID, unchanged, 0, unchanged)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = c.Close() })
		return link.AttachedProgram{ID: ebpf.ProgramID(id)}
	}
	const root, nobody = 0, 65534
	if got := KindOf(bind(root, 1)); got != FastPath {
		t.Errorf("root's label: got %q, want %q", got, FastPath)
	}
	labelledByNobody := bind(nobody, 2)
	if got := KindOf(labelledByNobody); got != Unknown {
		t.Errorf("another user's label counts: got %q", got)
	}
	t.Cleanup(seenNames.Clear)
	if err := (Known{}).Add(Name{FastPath, 2}); err != nil || KindOf(labelledByNobody) != FastPath {
		t.Errorf("another user's socket keeps a process from recognising its own program: %v", err)
	}
}

func TestALabelOutlastsAnyNumberOfQuestions(t *testing.T) {
	netns.Test(t)
	const queue = 4
	if err := os.WriteFile("/proc/sys/net/core/somaxconn", fmt.Append(nil, queue), 0); err != nil {
		t.Fatal(err)
	}
	known, name := Known{}, Name{Catching, 3}
	if err := known.Add(name); err != nil {
		t.Fatal(err)
	}
	for range 10 * queue {
		await.True(t, "another process finds the label", name.isBoundByRoot)
	}
	if err := known.Keep(nil); err != nil || name.isBoundByRoot() {
		t.Errorf("the label stays after Keep: %v", err)
	}
}
