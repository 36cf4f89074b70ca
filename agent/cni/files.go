package cni

import (
	"bytes"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/sallyport/sallyport/cluster/savedview"
	"github.com/sallyport/sallyport/internal/atomicfile"
	"github.com/sallyport/sallyport/internal/safefile"
)

// exists does not follow a symlink, whose target may exist only in the node's root file system.
func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// writeIfChanged leaves an equal file alone, because container runtimes reload their networks after each write.
func writeIfChanged(file string, mode fs.FileMode, content []byte) error {
	if have, err := safefile.Read(file, savedview.MaxSize); err == nil && bytes.Equal(have, content) {
		return nil
	}
	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
		return err
	}
	return atomicfile.Write(file, mode, content)
}

// writeJSON writes a file that only root can read.
func writeJSON(file string, value any) error {
	text, err := json.Marshal(value)
	if err != nil {
		return err
	}
	return writeIfChanged(file, 0o600, text)
}

func readJSON(file string, value any) error {
	text, err := safefile.Read(file, savedview.MaxSize)
	if err != nil {
		return err
	}
	return json.Unmarshal(text, value)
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
