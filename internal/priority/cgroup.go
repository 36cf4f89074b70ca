package priority

import (
	"io/fs"
	"math"
	"path"
	"slices"
	"strconv"
	"strings"
)

// cgroupFiles returns the contents of a controller's files in the cgroup of this process and in its visible ancestors, for
// cgroup v1 and v2. root is the file system's root. In a container without a cgroup namespace, /proc shows the host's path of
// the cgroup, which does not exist under the mount point. The mount point itself is then the container's cgroup, and the loop
// reaches it last.
func cgroupFiles(root fs.FS, controller string, names ...string) (contents []string) {
	memberships, _ := fs.ReadFile(root, "proc/self/cgroup")
	for line := range strings.Lines(string(memberships)) {
		// A line is ID:CONTROLLERS:PATH. With cgroup v2, CONTROLLERS is empty.
		_, line, _ = strings.Cut(strings.TrimSpace(line), ":")
		controllers, own, _ := strings.Cut(line, ":")
		mount := "sys/fs/cgroup"
		if slices.Contains(strings.Split(controllers, ","), controller) {
			mount = path.Join(mount, controller)
		} else if controllers != "" {
			continue
		}
		for dir := path.Join(mount, own); strings.HasPrefix(dir, mount); dir = path.Dir(dir) {
			for _, name := range names {
				if text, err := fs.ReadFile(root, path.Join(dir, name)); err == nil {
					contents = append(contents, strings.TrimSpace(string(text)))
				}
			}
		}
	}
	return contents
}

// memoryLimit returns the lowest memory limit of this process's cgroup and its ancestors in bytes, or math.MaxUint64 if there
// is none.
func memoryLimit(root fs.FS) uint64 {
	lowest := uint64(math.MaxUint64)
	for _, text := range cgroupFiles(root, "memory", "memory.max", "memory.high", "memory.limit_in_bytes") {
		if limit, err := strconv.ParseUint(text, 10, 64); err == nil {
			lowest = min(lowest, limit)
		}
	}
	return lowest
}
