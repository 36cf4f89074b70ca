// Package netns runs code and programs inside network namespaces made for a test
// or the lab, so that no packet of theirs reaches the host's own network.
package netns

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"testing"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
)

// NS is a named network namespace, visible to `ip netns`.
type NS struct {
	Name   string
	handle netns.NsHandle
	own    bool
}

// Own returns the namespace that the process is already in. Entering it needs no privilege.
func Own() *NS { return &NS{Name: "own", handle: netns.None(), own: true} }

// New makes a namespace, first removing one of that name which an interrupted run
// left behind.
func New(name string) (*NS, error) {
	if err := shareNameDir(); err != nil {
		return nil, fmt.Errorf("make network namespace %s: %w", name, err)
	}
	_ = netns.DeleteNamed(name)
	ns := &NS{Name: name}
	err := onOwnThread(func() error {
		h, err := netns.NewNamed(name)
		ns.handle = h
		return errors.Join(err, disableDAD())
	})
	if err != nil {
		return nil, fmt.Errorf("make network namespace %s: %w", name, err)
	}
	return ns, nil
}

// disableDAD turns off IPv6 duplicate address detection in the thread's namespace. With it, addresses and routes would
// appear only some time after their interface.
func disableDAD() error {
	err := os.WriteFile("/proc/sys/net/ipv6/conf/default/accept_dad", []byte("0"), 0o644)
	if errors.Is(err, os.ErrNotExist) { // a host without IPv6
		return nil
	}
	return err
}

// Open opens an existing namespace.
func Open(name string) (*NS, error) {
	h, err := netns.GetFromName(name)
	if err != nil {
		return nil, fmt.Errorf("open network namespace %s: %w", name, err)
	}
	return &NS{Name: name, handle: h}, nil
}

// Do runs f inside the namespace. Sockets that f opens stay in it; goroutines
// that f starts do not run in it.
func (n *NS) Do(f func() error) error {
	if n.own {
		return f()
	}
	return onOwnThread(func() error {
		if err := netns.Set(n.handle); err != nil {
			return fmt.Errorf("enter network namespace %s: %w", n.Name, err)
		}
		return f()
	})
}

// Command returns a command that runs a program inside the namespace, with mounts of its own. Its pid is the program's own.
func (n *NS) Command(name string, args ...string) *exec.Cmd {
	return exec.Command("ip", append([]string{"netns", "exec", n.Name, name}, args...)...)
}

// Run runs a program inside the namespace, waits for it, and returns its combined output. It takes half the time of
// Command, because the program shares our mounts: /sys is not that of the namespace.
func (n *NS) Run(name string, args ...string) (string, error) { return n.Feed("", name, args...) }

// Feed is Run with a standard input.
func (n *NS) Feed(input, name string, args ...string) (string, error) {
	var out []byte
	err := n.Do(func() (err error) {
		cmd := exec.Command(name, args...)
		cmd.Stdin = strings.NewReader(input)
		out, err = cmd.CombinedOutput()
		return err
	})
	if err != nil {
		return string(out), fmt.Errorf("in %s: %s %v: %w: %s", n.Name, name, args, err, out)
	}
	return string(out), nil
}

// Close removes the namespace; its interfaces go with it.
func (n *NS) Close() error {
	return errors.Join(n.handle.Close(), netns.DeleteNamed(n.Name))
}

// onOwnThread runs f on an OS thread that is thrown away afterwards, so that a
// change of namespace cannot reach other goroutines.
func onOwnThread(f func() error) error {
	done := make(chan error, 1)
	go func() {
		runtime.LockOSThread() // never unlocked: the runtime ends the thread with the goroutine
		done <- f()
	}()
	return <-done
}

// Test moves the test's goroutine into a fresh, nameless namespace with lo up, until the test ends. Subtests must call
// Test themselves, and sockets that other goroutines open are not in the namespace. Without root the test is skipped;
// `make test` runs as root.
func Test(t *testing.T) {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("needs root for a network namespace")
	}
	runtime.LockOSThread()
	before, err := netns.Get()
	if err != nil {
		t.Fatal(err)
	}
	fresh, err := netns.New()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := errors.Join(netns.Set(before), fresh.Close(), before.Close()); err != nil {
			t.Fatalf("leave the test's network namespace: %v", err)
		}
		runtime.UnlockOSThread()
	})
	if err := disableDAD(); err != nil {
		t.Fatal(err)
	}
	if err := netlink.LinkSetUp(&netlink.Device{LinkAttrs: netlink.LinkAttrs{Name: "lo"}}); err != nil {
		t.Fatalf("bring lo up: %v", err)
	}
}
