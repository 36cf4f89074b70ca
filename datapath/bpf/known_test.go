package bpf

import (
	"net"
	"testing"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/e2e/netns"
)

func TestOnlyRootLabelsPrograms(t *testing.T) {
	netns.Test(t)
	// bind labels a program as another process of the user would. A socket belongs to its thread's file system user.
	bind := func(uid int, id uint32) link.AttachedProgram {
		before, _ := unix.SetfsuidRetUid(uid)
		c, err := net.ListenUnixgram("unixgram", Name{FastPath, id}.socket())
		_ = unix.Setfsuid(before)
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
