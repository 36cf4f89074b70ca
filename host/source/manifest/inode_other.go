//go:build !linux

package manifest

import (
	"errors"
	"io/fs"
	"os"
)

// Other systems only run Check, which reads each file once and needs neither function.

func inodeOf(fs.FileInfo) (number uint64, changed int64) { return 0, 0 }

func readLease(*os.File) error { return errors.ErrUnsupported }
