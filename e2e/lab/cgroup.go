package lab

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// cgroupOf is where a lab of the prefix has its control group, in cgroup v2: the
// machine's, or the one beside version 1.
func cgroupOf(prefix string) (string, error) {
	for _, root := range []string{"/sys/fs/cgroup", "/sys/fs/cgroup/unified"} {
		var fs unix.Statfs_t
		if err := unix.Statfs(root, &fs); err == nil && fs.Type == unix.CGROUP2_SUPER_MAGIC {
			return filepath.Join(root, prefix), nil
		}
	}
	return "", fmt.Errorf("lab %s: no cgroup v2 is mounted on /sys/fs/cgroup", prefix)
}

// joinCgroup moves this process, whose sockets the pods' are, into the lab's control
// group, so that agents change nothing of other labs' pods, which have the same
// addresses. It gives the agents' flags.
func (l *Lab) joinCgroup() ([]string, error) {
	path, err := cgroupOf(l.Options.Prefix)
	if err != nil {
		return nil, err
	}
	before, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		return nil, fmt.Errorf("find this process's control group: %w", err)
	}
	_, home, _ := strings.Cut("\n"+string(before), "\n0::")
	home, _, _ = strings.Cut(home, "\n")
	move := func(to string) error {
		if err := os.WriteFile(filepath.Join(to, "cgroup.procs"), []byte(strconv.Itoa(os.Getpid())), 0o644); err != nil {
			return fmt.Errorf("move this process to control group %s: %w", to, err)
		}
		return nil
	}
	if err := os.Mkdir(path, 0o755); err != nil && !os.IsExist(err) {
		return nil, fmt.Errorf("make a control group: %w", err)
	}
	if err := move(path); err != nil {
		return nil, err
	}
	l.leaveCgroup = func() error { return move(filepath.Join(filepath.Dir(path), home)) }
	return append(slices.Clone(l.Options.Retries), "--cgroup", InheritedCgroup), nil
}

// InheritedCgroup is where an agent finds the lab's cgroup: it inherits the open directory, because `ip netns exec`
// gives it a /sys without cgroups.
const InheritedCgroup = "/proc/self/fd/3"

func (l *Lab) openCgroup() (*os.File, error) {
	path, err := cgroupOf(l.Options.Prefix)
	if err != nil {
		return nil, err
	}
	return os.Open(path)
}
