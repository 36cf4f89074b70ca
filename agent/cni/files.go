package cni

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/sallyport/sallyport/internal/atomicfile"
)

// Helpers for the files that this package writes to the CNI's directories.

// modeOf returns the permissions of a file, or 0600 if it cannot read them, as when the file has just been removed.
func modeOf(file string) fs.FileMode {
	info, err := os.Stat(file)
	if err != nil {
		return 0o600
	}
	return info.Mode().Perm()
}

// remove deletes a file and its temporary files.
func remove(file string) error { return errors.Join(removeTemporary(file), removeEach(file)) }

// removeTemporary deletes the temporary files that an interrupted write of a file left.
func removeTemporary(file string) error {
	left, err := filepath.Glob(filepath.Join(filepath.Dir(file), atomicfile.TempPattern(file)))
	return errors.Join(err, removeEach(left...))
}

func removeEach(paths ...string) error {
	var errs []error
	for _, path := range paths {
		if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}
