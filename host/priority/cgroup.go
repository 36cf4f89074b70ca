package priority

import (
	"io/fs"
	"path"
	"slices"
	"strings"
)

// cgroupFiles returns the contents of a controller's files in the cgroup of this process and in its visible ancestors,
// for cgroup v1 and v2. root is the root directory. A container without a cgroup namespace finds its own cgroup as the
// last ancestor.
func cgroupFiles(root fs.FS, controller string, names ...string) (contents []string) {
	memberships, _ := fs.ReadFile(root, "proc/self/cgroup")
	for line := range strings.Lines(string(memberships)) {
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
