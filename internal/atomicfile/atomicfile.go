// Package atomicfile replaces a file in one step, and remembers which files it could not replace.
//
// A reader sees either the old contents or the new. A process that has the old file open, or is running it, keeps it.
package atomicfile

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
)

// Write replaces the file by the concatenated parts, and waits for the disk.
func Write(file string, mode fs.FileMode, parts ...[]byte) error {
	return record(file, write(file, mode, true, parts))
}

// WriteUnsynced is like Write, but does not wait for the disk. A power cut may leave the file empty.
func WriteUnsynced(file string, mode fs.FileMode, parts ...[]byte) error {
	return record(file, write(file, mode, false, parts))
}

// TempPattern matches the temporary files that an interrupted write leaves in the file's directory.
func TempPattern(file string) string { return "." + filepath.Base(file) + ".*" }

func write(file string, mode fs.FileMode, sync bool, parts [][]byte) error {
	tmp, err := os.CreateTemp(filepath.Dir(file), TempPattern(file))
	if err != nil {
		return err
	}
	defer os.Remove(tmp.Name()) // already renamed if all went well
	for _, part := range parts {
		if err == nil {
			_, err = tmp.Write(part)
		}
	}
	if err == nil && sync {
		err = tmp.Sync() // or a power cut may leave the new name without contents
	}
	if err = cmp.Or(err, tmp.Chmod(mode), tmp.Close()); err != nil {
		return err
	}
	if err = os.Rename(tmp.Name(), file); err != nil || !sync {
		return err
	}
	dir, err := os.Open(filepath.Dir(file))
	if err != nil {
		return err
	}
	return cmp.Or(dir.Sync(), dir.Close()) // or a power cut may bring the old file back
}

// failures has the cause for each file whose last write has failed.
var failures sync.Map

func record(file string, err error) error {
	if err == nil {
		failures.Delete(file)
		return nil
	}
	cause := cmp.Or(errors.Unwrap(err), err) // without the temporary name, which differs at each attempt
	failures.Store(file, cause)
	return fmt.Errorf("write %s: %w", file, cause)
}

// Failed reports whether the last write of the file has failed. The file counts as failed until a later write succeeds, so its
// writer must try again.
func Failed(file string) bool {
	_, failed := failures.Load(file)
	return failed
}

// Failures yields each file whose last write has failed, with the cause.
func Failures(yield func(file string, cause error) bool) {
	failures.Range(func(file, cause any) bool { return yield(file.(string), cause.(error)) })
}
