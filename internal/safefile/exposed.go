//go:build linux

package safefile

import (
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// Exposed reports whether users other than root and the file's owner can read the file. It always returns false in a Kubernetes
// container. A Secret's files are world-readable there, but the container has no other users.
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
	// To reach the file, a user also needs the permission to search (0o1) every directory above it.
	for dir := filepath.Dir(path); ; dir = filepath.Dir(dir) {
		if info, err := os.Stat(dir); err != nil || !permits(info, 0o1) {
			return false
		}
		if dir == filepath.Dir(dir) {
			return true
		}
	}
}

// permits reports whether the mode grants the access to others, or to a group other than root's. access is a permission bit for
// others: 0o4 to read, or 0o1 to search.
func permits(info fs.FileInfo, access fs.FileMode) bool {
	sys, known := info.Sys().(*syscall.Stat_t)
	isRootsGroup := known && sys.Gid == 0
	return info.Mode()&access != 0 || (info.Mode()&(access<<3) != 0 && !isRootsGroup)
}
