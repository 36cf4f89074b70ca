package sockops

import (
	"fmt"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/datapath/bpf"
)

// cgroup2Root returns where cgroup v2 is mounted: at the given directory or, on a host with both versions, at "unified" below it,
// where systemd puts it.
func cgroup2Root(given string) (string, error) {
	for _, path := range []string{given, filepath.Join(given, "unified")} {
		var fs unix.Statfs_t
		if err := unix.Statfs(path, &fs); err == nil && fs.Type == unix.CGROUP2_SUPER_MAGIC {
			return path, nil
		}
	}
	return "", fmt.Errorf("--cgroup %s: no cgroup v2 is mounted there; mount the node's cgroup v2 (usually /sys/fs/cgroup) into the agent's container, and give that directory", given)
}

// explain wraps an error from loading or attaching the program with advice on fixing it. The program needs Linux 6.1 and these
// build options.
func explain(err error) error {
	return bpf.Explain(err, "6.1", "CONFIG_BPF_SYSCALL and CONFIG_CGROUP_BPF")
}
