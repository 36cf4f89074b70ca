//go:build !linux

package manifest

import (
	"errors"
	"io/fs"
	"os"
)

// These are stubs: the real functions are in inode_linux.go. On other systems only Check runs, which reads each file once and
// needs neither of them.

func inodeOf(fs.FileInfo) (number uint64, changed int64) { return 0, 0 }

func readLease(*os.File) error { return errors.ErrUnsupported }
