package savedview

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
)

// MoversDir is the subdirectory for the files of a gateway's mover, the helper program that moves cloud VIPs.
const MoversDir = "gateway-mover"

// Clear removes the files that any version of gateway and agent saved in the directory, and the directory if it is then empty.
// The patterns that begin with a dot match the temporary files of interrupted writes.
func Clear(dir string) error {
	if dir == "" { // --state-dir "" saves nothing
		return nil
	}
	errs := []error{os.RemoveAll(filepath.Join(dir, MoversDir))}
	for _, pattern := range []string{"agent-*.json", "gateway-*.json", ".agent-*.json.*", ".gateway-*.json.*"} {
		files, err := filepath.Glob(filepath.Join(dir, pattern))
		errs = append(errs, err)
		for _, file := range files {
			if err := os.Remove(file); err != nil {
				errs = append(errs, fmt.Errorf("remove the saved state: %w", err))
			}
		}
	}
	left, err := os.ReadDir(dir)
	if err == nil && len(left) == 0 {
		_ = os.Remove(dir) // a mount point stays
	}
	if !errors.Is(err, fs.ErrNotExist) {
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}
