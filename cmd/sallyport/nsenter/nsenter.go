//go:build linux

package nsenter

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"

	"golang.org/x/sys/unix"
)

// Output runs the command in a network namespace and returns its standard output. netns is a name of ip netns, or a
// path. The command gets the resolver files that belong to the namespace, if there are any: see resolverDir.
func Output(cmd *exec.Cmd, netns string) ([]byte, error) {
	path := netns
	if !strings.Contains(netns, "/") {
		path = filepath.Join("/run/netns", netns)
	}
	fd, err := unix.Open(path, unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("open network namespace %s: %w: ip netns list shows this host's namespaces", netns, err)
	}
	defer unix.Close(fd)
	type result struct {
		out []byte
		err error
	}
	done := make(chan result)
	go func() {
		runtime.LockOSThread() // never unlocked: the thread ends with the goroutine
		if err := unix.Setns(fd, unix.CLONE_NEWNET); err != nil {
			done <- result{err: fmt.Errorf("enter network namespace %s: %w: this needs root", netns, err)}
			return
		}
		if err := useResolverOf(netns); err != nil {
			done <- result{err: fmt.Errorf("use the resolver files of %s: %w", netns, err)}
			return
		}
		out, err := cmd.Output() // the child inherits this thread's namespaces
		done <- result{out, err}
	}()
	r := <-done
	return r.out, r.err
}
