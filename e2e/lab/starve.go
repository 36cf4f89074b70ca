package lab

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// Under memory pressure, the gateways' nodes together have cacheLeft bytes of page cache, and read diskRate bytes a second.
const (
	cacheLeft = 8 << 20
	diskRate  = 20 << 20
)

// Starvable changes a command so that Starve affects it. It then runs in the lab's memory cgroup, and from a copy of
// program, which is one of its arguments. Shared libraries stay in the machine's page cache.
func (l *Lab) Starvable(cmd *exec.Cmd, program string) error {
	group, err := makeMemoryGroup("/sys/fs/cgroup", l.Options.Prefix)
	if err != nil {
		return err
	}
	if i := slices.Index(cmd.Args, program); i >= 0 {
		if cmd.Args[i], err = l.uncachedCopy(program, filepath.Base(program)); err != nil {
			return err
		}
	}
	const join = `echo $$ >"$0/cgroup.procs" && echo $$ >"$1/cgroup.procs" && shift && exec "$@"`
	cmd.Path = "/bin/sh"
	cmd.Args = append([]string{"sh", "-c", join, group.memory, group.io}, cmd.Args...)
	return nil
}

// uncachedCopy copies a program once. A cgroup's limit evicts only the pages that the cgroup was the first to read.
func (l *Lab) uncachedCopy(program, name string) (string, error) {
	to := filepath.Join(l.Options.Dir, "starvable", name)
	if _, err := os.Stat(to); err == nil {
		return to, nil
	}
	const script = `install -D "$(command -v "$0")" "$1" && sync "$1" && dd if="$1" iflag=nocache count=0`
	if out, err := exec.Command("sh", "-c", script, program, to).CombinedOutput(); err != nil {
		return "", fmt.Errorf("copy %s: %w: %s", program, err, out)
	}
	return to, nil
}

// Starve makes the gateways' nodes short of memory, until relieve is called or the lab ends. It needs Options.Starvable.
//
// A limit takes the place of a pod that leaks: it follows the memory that the kernel cannot reclaim, so nothing is killed.
// Another process keeps the remaining page cache full and the disk busy, so new pages have to be reclaimed first.
func (l *Lab) Starve() (relieve func() error, err error) {
	if !l.Options.Starvable {
		return nil, errors.New("memory pressure needs a lab with Options.Starvable")
	}
	group, groupErr := makeMemoryGroup("/sys/fs/cgroup", l.Options.Prefix)
	disk, diskErr := diskOf(l.Options.Dir)
	file, copyErr := l.uncachedCopy(l.Options.Binary, "large-file")
	reader := exec.Command("sh", "-c", `while cat "$0"; do :; done`, file)
	if err := errors.Join(groupErr, diskErr, copyErr, l.Starvable(reader, "")); err != nil {
		return nil, err
	}
	if err = errors.Join(group.slowDown(disk), group.squeeze()); err == nil {
		err = l.spawn(reader)
	}
	if err != nil {
		return nil, errors.Join(err, group.relieve(disk))
	}
	ctx, cancel := context.WithCancel(context.Background())
	squeezed := make(chan error, 1)
	go func() {
		var err error
		for ; err == nil && ctx.Err() == nil; time.Sleep(20 * time.Millisecond) {
			err = group.squeeze()
		}
		squeezed <- errors.Join(err, group.relieve(disk))
	}()
	relieve = sync.OnceValue(func() error {
		cancel()
		err := errors.Join(<-squeezed, unix.Kill(-reader.Process.Pid, unix.SIGKILL))
		_ = reader.Wait()
		return err
	})
	l.onClose(relieve)
	return relieve, nil
}

// diskOf returns the device number of the whole disk that has a directory. A partition cannot be throttled.
func diskOf(dir string) (string, error) {
	var stat unix.Stat_t
	if err := unix.Stat(dir, &stat); err != nil {
		return "", fmt.Errorf("find the disk of %s: %w", dir, err)
	}
	device := fmt.Sprintf("/sys/dev/block/%d:%d", unix.Major(stat.Dev), unix.Minor(stat.Dev))
	if _, err := os.Stat(device + "/partition"); err == nil {
		device += "/.."
	}
	number, err := os.ReadFile(device + "/dev")
	if err != nil {
		return "", fmt.Errorf("%s is not on a disk that can be throttled: set TMPDIR to a directory on ext4 or XFS: %w", dir, err)
	}
	return strings.TrimSpace(string(number)), nil
}

// StrayFaults is how many GatewayFaults prove no eviction: the kernel also counts a retried minor fault as major.
const StrayFaults = 5

// GatewayFaults returns the major page faults of the gateways that run (proc_pid_stat(5)).
func (l *Lab) GatewayFaults() (faults int) {
	for _, p := range l.running() {
		stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", p.Pid))
		_, rest, _ := strings.Cut(string(stat), ") ")
		if fields := strings.Fields(rest); p.Role == Gateway && len(fields) > 9 {
			n, _ := strconv.Atoi(fields[9])
			faults += n
		}
	}
	return faults
}
