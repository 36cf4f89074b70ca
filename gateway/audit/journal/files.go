package journal

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"
)

// suffixLayout formats the time at the end of a rotated file's name.
const suffixLayout = "20060102T150405.000000000Z"

// rotatedFiles returns the rotated files of the journal at path, the oldest first.
func rotatedFiles(path string) ([]string, error) {
	entries, err := os.ReadDir(filepath.Dir(path))
	if err != nil {
		return nil, fmt.Errorf("list the audit logs: %w", err)
	}
	var names []string
	for _, e := range entries {
		base := filepath.Base(path) + "."
		if name := e.Name(); len(name) > len(base) && name[:len(base)] == base && e.Type().IsRegular() {
			if _, err := time.Parse(suffixLayout, name[len(base):]); err == nil {
				names = append(names, filepath.Join(filepath.Dir(path), name))
			}
		}
	}
	slices.Sort(names)
	return names, nil
}

// prune removes the rotated files that are older than cfg.KeepFor, if that is set. It also removes the oldest ones until the
// rest and a full current file fit into cfg.KeepBytes.
func prune(cfg Config, now time.Time) error {
	names, err := rotatedFiles(cfg.Path)
	if err != nil {
		return err
	}
	var errs []error
	left := cfg.KeepBytes - cfg.KeepBytes/filesPerKeep // bytes for rotated files; the rest is for the current file
	for _, name := range slices.Backward(names) {
		info, err := os.Stat(name)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("stat a rotated audit log: %w", err))
			continue
		}
		left -= info.Size()
		if left >= 0 && (cfg.KeepFor == 0 || now.Sub(info.ModTime()) <= cfg.KeepFor) {
			continue
		}
		if err := os.Remove(name); err != nil {
			errs = append(errs, fmt.Errorf("remove an old audit log: %w", err))
		}
	}
	return errors.Join(errs...)
}
