package gate

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
)

// writeAtomically creates or replaces a file in one step. A process that has the old file open or is running it keeps
// the old one. Container runtimes ignore the temporary name.
func writeAtomically(file string, mode fs.FileMode, text []byte) error {
	tmp, err := os.CreateTemp(filepath.Dir(file), tempPattern(file))
	if err != nil {
		return fmt.Errorf("write %s: %w", file, cause(err))
	}
	defer os.Remove(tmp.Name()) // gone already when all went well
	_, err = tmp.Write(text)
	// After a power cut the name must not be there without the contents.
	err = cmp.Or(err, tmp.Chmod(mode), tmp.Sync(), tmp.Close())
	if err == nil {
		err = os.Rename(tmp.Name(), file)
	}
	if err != nil {
		return fmt.Errorf("write %s: %w", file, cause(err))
	}
	return nil
}

// cause strips the random name of a temporary file from an error, which would otherwise be logged as new at each attempt.
func cause(err error) error { return cmp.Or(errors.Unwrap(err), err) }

// modeOf returns the permissions of a file, or the owner's alone if the file has just been removed.
func modeOf(file string) fs.FileMode {
	info, err := os.Stat(file)
	if err != nil {
		return 0o600
	}
	return info.Mode().Perm()
}

func tempPattern(file string) string { return "." + filepath.Base(file) + ".*" }

// remove deletes a file and its temporary files.
func remove(file string) error { return errors.Join(removeTemporary(file), removeEach(file)) }

// removeTemporary deletes the temporary files that an interrupted write of a file left.
func removeTemporary(file string) error {
	left, err := filepath.Glob(filepath.Join(filepath.Dir(file), tempPattern(file)))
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
