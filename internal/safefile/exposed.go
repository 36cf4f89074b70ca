//go:build linux

package safefile

import (
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// Exposed reports whether users other than root and the file's owner can read the file. It returns false in a
// Kubernetes container, which has no other users, and where a Secret's files are world-readable.
func Exposed(path string) bool {
	if os.Getenv("KUBERNETES_SERVICE_HOST") != "" {
		return false
	}
	path, err := filepath.EvalSymlinks(path)
	if err == nil {
		path, err = filepath.Abs(path)
	}
	info, statErr := os.Stat(path)
	if err != nil || statErr != nil || !permits(info, 0o4) {
		return false
	}
	for dir := filepath.Dir(path); ; dir = filepath.Dir(dir) {
		if info, err := os.Stat(dir); err != nil || !permits(info, 0o1) {
			return false
		}
		if dir == filepath.Dir(dir) {
			return true
		}
	}
}

// permits reports whether the mode grants the access to others, or to a group other than root's.
func permits(info fs.FileInfo, access fs.FileMode) bool {
	sys, known := info.Sys().(*syscall.Stat_t)
	return info.Mode()&access != 0 || info.Mode()&(access<<3) != 0 && (!known || sys.Gid != 0)
}
