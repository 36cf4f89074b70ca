//go:build linux

package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/spf13/pflag"
)

// checkDirsVisible returns an error for each of the flags that names a directory which this process cannot see. That happens
// when "sallyport cleanup" runs in a container without the host's mounts. The cleanup would then silently miss the host's
// files.
func checkDirsVisible(f *pflag.FlagSet, flags ...string) error {
	var errs []error
	for _, flag := range flags {
		given := f.Lookup(flag)
		if !given.Changed || given.Value.String() == "" {
			continue
		}
		dir := given.Value.String()
		if flag == "state-dir" || flag == "run-dir" { // check the parent: an earlier cleanup may have removed it
			dir = filepath.Dir(dir)
		}
		if _, err := os.Stat(dir); err != nil {
			errs = append(errs, fmt.Errorf("--%s %s: %w", flag, given.Value, err))
		}
	}
	if len(errs) > 0 {
		errs = append(errs, errors.New("give the directories as this process sees them: "+
			"`kubectl -n kube-system debug node/NAME --profile=sysadmin` mounts the node's file system at /host, and other profiles do not"))
	}
	return errors.Join(errs...)
}
