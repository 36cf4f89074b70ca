package lastview

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
)

// Replace atomically replaces the file by the concatenated parts. Whatever happens meanwhile, the file has either the
// old contents or the new.
func Replace(file string, parts ...[]byte) error { return record(file, replace(file, true, parts)) }

// ReplaceUnsynced is like Replace, but does not wait for the disk. The file survives a crash of the process. A power
// cut may leave it empty.
func ReplaceUnsynced(file string, parts ...[]byte) error {
	return record(file, replace(file, false, parts))
}

func replace(file string, sync bool, parts [][]byte) error {
	tmp, err := os.CreateTemp(filepath.Dir(file), "."+filepath.Base(file)+".*")
	if err != nil {
		return fmt.Errorf("save %s: %w", file, err)
	}
	defer os.Remove(tmp.Name()) // already renamed if all went well
	for _, part := range parts {
		if err == nil {
			_, err = tmp.Write(part)
		}
	}
	if err == nil && sync {
		// Without it a power cut may leave the new name with no contents (rename(2)
		// orders names, not data).
		err = tmp.Sync()
	}
	if err = errors.Join(err, tmp.Close()); err != nil {
		return fmt.Errorf("write %s: %w", tmp.Name(), err)
	}
	if err := os.Rename(tmp.Name(), file); err != nil {
		return fmt.Errorf("save %s: %w", file, err)
	}
	return nil
}
