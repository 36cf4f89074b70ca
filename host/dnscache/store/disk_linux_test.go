package store

import (
	"os"
	"path/filepath"
	"runtime"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/e2e/await"
)

// forbidSync makes fsync fail on the calling thread.
func forbidSync() error {
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}, // the system call's number
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: unix.SYS_FSYNC, Jf: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ERRNO | uint32(unix.EIO)},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ALLOW},
	}
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return err
	}
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	if _, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, 0, uintptr(unsafe.Pointer(&program))); errno != 0 {
		return errno
	}
	return nil
}

// Pods' DNS responses wait for Applied, and an fsync can take longer than a resolver waits.
func TestNamesAreSavedWithoutWaitingForTheDisk(t *testing.T) {
	file := filepath.Join(t.TempDir(), "names")
	s := open(t, file)
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // the thread ends with the goroutine
		err := forbidSync()
		s.SetRoutes([]cluster.Route{route(vip, host)})
		s.Changed()
		done <- err
	}()
	if err := await.From(t, done); err != nil {
		t.Skipf("no seccomp: %v", err)
	}
	if _, err := os.Stat(file); err != nil {
		t.Errorf("the names are not saved without fsync: %v", err)
	}
}
